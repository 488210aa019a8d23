"""Token operations beyond the listing, with python-pkcs11 on a module that the process has already initialized.

`operations_create` creates objects, `operations_object` works on existing ones, and `operations_use` uses keys.
python-pkcs11 is imported on first use. Permissions are not checked here. These files are sent to client hosts,
where they run on Python 3.9 with python-pkcs11 0.9.4 too.
"""

from __future__ import annotations

from collections.abc import Mapping

from hsmctl.agent.inventory import TokenOperation
from hsmctl.agent.operations_bench import BENCHES
from hsmctl.agent.operations_create import CREATING
from hsmctl.agent.operations_object import DESTROYING, OBJECTS
from hsmctl.agent.operations_probe import PROBES
from hsmctl.agent.operations_use import USES

OPERATIONS: Mapping[str, TokenOperation] = {**CREATING, **DESTROYING, **OBJECTS, **USES, **BENCHES, **PROBES}
"""By request name."""
