"""The files of all targets: each has the licence notices, and a binary of the architecture in its name."""

import shutil
import zipfile
from pathlib import Path

from .common import TOP, Setup, expect, report, run

# The bytes 18 and 19 of an ELF file, and the first eight of a Mach-O file.
X86_64 = b"\x3e\x00"
ARM64 = b"\xb7\x00"
MACOS_ARM64 = bytes.fromhex("cffaedfe0c000001")


def unpack(package: Path, directory: Path) -> None:
    directory.mkdir()
    if package.suffix == ".deb":
        run("dpkg-deb", "--extract", package, directory)
    elif package.suffix == ".rpm":
        run("sh", "-ec", 'rpm2archive - <"$0" | tar -xz', package, cwd=directory)
    elif package.suffix == ".whl":
        with zipfile.ZipFile(package) as wheel:
            wheel.extractall(directory)
    else:
        run("tar", "-xzf", package, cwd=directory)
        if (directory / "layer.tar").exists():
            run("tar", "-xf", "layer.tar", cwd=directory)


def check_binary(name: str, binary: Path) -> None:
    with binary.open("rb") as file:
        start = file.read(20)
    if "macos" in name:
        expect(start.startswith(MACOS_ARM64), f"{name} has no binary for macOS")
        return

    machine = ARM64 if "aarch64" in name or "arm64" in name else X86_64
    expect(start[18:] == machine, f"{name} has a binary of another architecture")
    is_static = "NEEDED" not in run("readelf", "--dynamic", binary)
    expect(is_static == ("musl" in name), f"{name} does not say whether its binary is static")


def check(setup: Setup) -> None:
    names = [line.split()[1] for line in (setup.packages / "SHA256SUMS").read_text().splitlines()]
    with_binary = [name for name in names if name.endswith((".deb", ".rpm", ".whl", ".tar.gz"))]
    expect(with_binary, "SHA256SUMS lists no package")

    for name in with_binary:
        directory = setup.work / "unpacked"
        unpack(setup.packages / name, directory)
        files = [path for path in directory.rglob("*") if path.is_file() and not path.is_symlink()]

        texts = [path.read_bytes() for path in files if path.name in {"LICENSE", "NOTICE", "copyright"}]
        for source in ["LICENSE", "packaging/NOTICE"]:
            expect((TOP / source).read_bytes() in texts, f"{name} lacks {source}")
        check_binary(name, max(directory.rglob("tailwater"), key=lambda path: path.stat().st_size))
        shutil.rmtree(directory)
    report(f"contents: {len(with_binary)} packages have their notices, and the binary that they name")
