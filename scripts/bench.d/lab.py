"""`lab up` with the default 200 seed keys, beside starting one Python that imports click for each HSM."""

from measuring import IMPORT_CLICK, run, scratch_lab, show, total


def main() -> None:
    print("lab up (goal 15 s with 32 HSMs)")
    for hsms in (3, 32):
        with scratch_lab() as lab:
            up = lab.up(hsms=hsms, azs=min(hsms, 4))
        ratio = up.seconds / total([run(IMPORT_CLICK) for _ in range(hsms)]).seconds
        show(f"{hsms} HSMs", up, f"{ratio:.1f} x as many starts of Python; {up.mib / hsms:.0f} MiB for each HSM")


if __name__ == "__main__":
    main()
