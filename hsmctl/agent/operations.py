"""The table of all operations, other than listings, that the token agent offers to hsmctl.

`Conversation` looks up the name of each request here, and calls the function with the library, the logged-in session
and the request's arguments. `operations_create` creates objects, `operations_object` works on existing ones,
`operations_use` uses keys, and the other two measure and test a token. Permissions are not checked here.

python-pkcs11 is imported on first use. These files are sent to client hosts, so they must also run on Python 3.9 with
python-pkcs11 0.9.4.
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
"""The function for each operation, by the name that a request gives in `op`."""
