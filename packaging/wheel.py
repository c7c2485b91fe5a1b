"""Packs a finished binary as the wheel `tailwater-bin`, for pipx and uv. packaging/build runs it."""

import argparse
import base64
import hashlib
import os
import re
import stat
import time
import zipfile
from pathlib import Path

HERE = Path(__file__).resolve().parent
DISTRIBUTION = "tailwater_bin"
# A ZIP file cannot have an earlier time.
START_OF_1980 = 315_532_800

METADATA = """\
Metadata-Version: 2.4
Name: tailwater-bin
Version: {version}
Summary: Log server with live tail and Loki's API: the program tailwater
License-Expression: Apache-2.0
License-File: LICENSE
License-File: NOTICE
Classifier: Topic :: System :: Logging
Description-Content-Type: text/markdown

This package installs the program `tailwater`: a log server, an agent that sends logs, and
command-line clients. `tailwater demo` starts a server with sample logs.

The Python library is the package `tailwater-client`.
"""


def parse_version(version: str) -> str:
    if not re.fullmatch(r"\d+\.\d+\.\d+((a|b|rc)\d+)?(\+[a-z0-9.]+)?", version):
        raise SystemExit(f"error: a wheel cannot have the version {version}; its pre-releases are alpha, beta and rc")
    return version


def describe(name: str, content: bytes) -> str:
    digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=").decode()
    return f"{name},sha256={digest},{len(content)}\n"


def write_wheel(binary: Path, version: str, platforms: str, out: Path) -> None:
    stem = f"{DISTRIBUTION}-{version}"
    program = f"{stem}.data/scripts/tailwater"
    info = f"{stem}.dist-info"
    tags = "".join(f"Tag: py3-none-{platform}\n" for platform in platforms.split("."))
    files = {
        program: binary.read_bytes(),
        f"{info}/licenses/LICENSE": (HERE.parent / "LICENSE").read_bytes(),
        f"{info}/licenses/NOTICE": (HERE / "NOTICE").read_bytes(),
        f"{info}/METADATA": METADATA.format(version=version).encode(),
        f"{info}/WHEEL": f"Wheel-Version: 1.0\nGenerator: tailwater\nRoot-Is-Purelib: false\n{tags}".encode(),
    }
    record = "".join(describe(name, content) for name, content in files.items())
    files[f"{info}/RECORD"] = f"{record}{info}/RECORD,,\n".encode()

    modified = time.gmtime(max(int(os.environ["SOURCE_DATE_EPOCH"]), START_OF_1980))
    with zipfile.ZipFile(out / f"{stem}-py3-none-{platforms}.whl", "w") as wheel:
        for name, content in files.items():
            entry = zipfile.ZipInfo(name, modified[:6])
            entry.external_attr = (stat.S_IFREG | (0o755 if name == program else 0o644)) << 16
            wheel.writestr(entry, content, zipfile.ZIP_DEFLATED)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("version", type=parse_version)
    parser.add_argument("platforms", help="platform tags, joined by dots")
    parser.add_argument("out", type=Path)
    options = parser.parse_args()
    write_wheel(options.binary, options.version, options.platforms, options.out)


if __name__ == "__main__":
    main()
