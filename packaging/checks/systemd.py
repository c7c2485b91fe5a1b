"""The archive, the .deb and the .rpm, each in a new container that boots systemd.

The container has this machine's /usr below an overlay, and its own /etc and /var.
"""

import re
import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from .common import (
    Failure,
    Setup,
    background,
    expect,
    expect_stored,
    push_tail_query,
    report,
    run,
    wait_for,
    wait_until_ready,
)

UNITS = "tailwater.service tailwater-agent.service"


class Machine:
    def __init__(self, init: str) -> None:
        self.enter = ["nsenter", "--all", "--target", init, "env", "PATH=/usr/local/bin:/usr/sbin:/usr/bin"]
        self.tailwater = [*self.enter, "tailwater"]

    def sh(self, script: str) -> str:
        return run(*self.enter, "sh", "-ec", script)

    def pid(self, unit: str) -> int:
        return int(self.sh(f"systemctl show --value --property MainPID {unit}"))


def make_root(folder: Path, package: Path) -> Path:
    root = folder / "root"
    for name in ["root/usr", "root/etc", "root/var/lib/dpkg", "upper", "overlay"]:
        (folder / name).mkdir(parents=True)
    options = f"lowerdir=/usr,upperdir={folder}/upper,workdir={folder}/overlay"
    run("mount", "-t", "overlay", "-o", options, "overlay", root / "usr")
    run("mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", root / "usr/local")
    for link in map(Path, ["/bin", "/sbin", "/lib", "/lib64"]):
        if link.is_symlink():
            (root / link.name).symlink_to(link.readlink())
    for name in ["etc/passwd", "etc/group", "etc/manpath.config", "var/lib/dpkg/status"]:
        shutil.copy(f"/{name}", root / name)
    for name in ["etc/alternatives", "etc/groff"]:
        shutil.copytree(f"/{name}", root / name, symlinks=True)
    (root / "etc/machine-id").write_text("1" * 32 + "\n")
    shutil.copy(package, root / "package")
    return root


@contextmanager
def boot(setup: Setup, name: str, pattern: str) -> Iterator[Machine]:
    """Starts a container that has the package at /package."""
    root = make_root(setup.work / name, setup.package(pattern))
    # Without a systemd around it, systemd-nspawn uses the control group in which it starts.
    top = Path("/sys/fs/cgroup")
    hierarchies = [top] if (top / "cgroup.procs").exists() else [top / "systemd", top / "unified"]
    script = ""
    for group in [hierarchy / setup.cgroup / name for hierarchy in hierarchies if hierarchy.exists()]:
        group.mkdir(parents=True)
        script += f"echo $$ >{group}/cgroup.procs; "
    script += 'exec systemd-nspawn --quiet --directory "$0" --register=no --keep-unit --link-journal=no'
    script += " --resolv-conf=off --timezone=off --console=pipe --boot -- --unit=basic.target"
    with background("sh", "-ec", script, root) as nspawn:

        def init() -> str:
            return run("pgrep", "--exact", "--parent", str(nspawn.pid), "systemd").strip()

        wait_for("systemd", lambda: Machine(init()).sh("systemctl is-active basic.target"))
        machine = Machine(init())
        try:
            yield machine
        except Failure:
            report(machine.sh("journalctl --no-pager --lines 40"))
            raise


def check_installation(machine: Machine, prefix: str, licence: str) -> None:
    """Uses all that the package has installed, and leaves the services running."""
    expect(machine.pid("tailwater") == 0, "the installation has started the server")
    complaints = machine.sh(f"systemd-analyze verify {UNITS} 2>&1")
    expect("tailwater" not in complaints, f"systemd-analyze verify: {complaints}")
    machine.sh(f"systemctl enable --now {UNITS}")
    wait_until_ready()
    push_tail_query(machine.tailwater, "installed")
    server = machine.pid("tailwater")
    expect(machine.sh(f"stat -c %u /proc/{server}") != "0\n", "the server runs as root")
    machine.sh("systemctl reload tailwater; echo for the agent | systemd-cat")
    wait_for(
        "the agent to send a line of the journal",
        lambda: run(*machine.tailwater, "query", "--output", "raw", '{job="systemd-journal"} |= "for the agent"'),
    )
    expect(machine.pid("tailwater") == server, "a reload has ended the server")
    complaints = machine.sh("journalctl --unit tailwater --output cat")
    expect(not re.search(r"\bWARN\b|level=(warn|error)", complaints), f"the server warns: {complaints}")

    machine.sh(f"""
        cd {prefix}
        libexec/tailwater/promtail -version | grep -i promtail
        libexec/tailwater/logtap version | grep ^logtap
        test ! -e bin/promtail -a ! -e bin/logtap
        man tailwater-serve | grep -e --http-listen
        bash -ec '. share/bash-completion/completions/tailwater; complete -p tailwater'
        zsh -n share/zsh/*/_tailwater
        fish --no-config -c 'source share/fish/*/tailwater.fish; complete -C "tailwater se"' | grep ^serve
        ls share/tailwater/prometheus/alerts.yaml share/tailwater/grafana/dashboard.json
        ls share/tailwater/tailwater.schema.json
        ls share/doc/tailwater/docs/monitoring.md {licence}
    """)


def check_upgrade(machine: Machine, command: str) -> None:
    """An upgrade restarts a running service, starts no other, and keeps configuration and lines."""
    machine.sh("systemctl stop tailwater-agent; echo '# edited' >>/etc/tailwater/tailwater.yaml")
    before = machine.pid("tailwater")
    machine.sh(command)
    expect(machine.pid("tailwater") not in (0, before), "the upgrade has not restarted the server")
    expect(machine.pid("tailwater-agent") == 0, "the upgrade has started the stopped agent")
    machine.sh("grep '# edited' /etc/tailwater/tailwater.yaml; systemctl is-enabled tailwater")
    wait_until_ready()
    expect_stored(machine.tailwater, "installed")


def check_removal(machine: Machine, remove: str, install: str) -> None:
    """A removal leaves only the data, which the next installation serves."""
    machine.sh(remove)
    expect(machine.pid("tailwater") == 0, "the server runs after the removal")
    left = machine.sh("find /etc/systemd /usr/bin /usr/libexec /usr/share/tailwater* -name '*tailwater*' || true")
    expect(not left, f"the removal has left {left}")
    machine.sh(f"{install}; systemctl start tailwater")
    wait_until_ready()
    expect_stored(machine.tailwater, "installed")


def check_tokens(machine: Machine) -> None:
    """The service reads a tokens file that root has made as docs/install.md says."""
    machine.sh("""
        echo 'auth: {tokens_file: /var/lib/tailwater/tokens.yaml}' >>/etc/tailwater/tailwater.yaml
        tailwater token create reader --role read --config /etc/tailwater/tailwater.yaml >/token
        systemctl restart tailwater
    """)
    wait_until_ready()
    query = "tailwater query '{job=\"systemd-journal\"}'"
    machine.sh(f"{query} --bearer-token-file /token; ! {query}")


def check_archive(machine: Machine) -> None:
    machine.sh("tar -xzf /package -C /usr/local --strip-components=1 --no-overwrite-dir")
    machine.sh("cp -rnT /usr/local/share/tailwater/config /etc/tailwater")
    check_installation(machine, "/usr/local", "share/doc/tailwater/LICENSE")
    expect(".symtab" not in machine.sh("readelf --sections /usr/local/bin/tailwater"), "the binary has symbols")
    check_tokens(machine)


def check_deb(machine: Machine) -> None:
    # An installation of the same version takes all steps of an upgrade.
    install = "dpkg --install /package"
    machine.sh(install)
    check_installation(machine, "/usr", "share/doc/tailwater/copyright")
    changed = machine.sh("dpkg --verify tailwater")
    expect(not changed, f"dpkg --verify: {changed}")
    check_upgrade(machine, install)
    remove = "dpkg --remove tailwater; grep '# edited' /etc/tailwater/tailwater.yaml; dpkg --purge tailwater"
    check_removal(machine, f"{remove}; test ! -e /etc/tailwater", install)


def check_rpm(machine: Machine) -> None:
    # The libraries of the container are not in the database of rpm.
    rpm = "rpm --dbpath /var/lib/rpm --nodeps"
    install = f"{rpm} --force-debian --install /package"
    machine.sh(f"rpm --query --requires --package /package | grep GLIBC_; {install}")
    check_installation(machine, "/usr", "share/licenses/tailwater/LICENSE")
    machine.sh(f"{rpm} --verify tailwater")
    check_upgrade(machine, f"{rpm} --force-debian --reinstall /package")
    remove = f"{rpm} --force-debian --erase tailwater; grep '# edited' /etc/tailwater/tailwater.yaml.rpmsave"
    check_removal(machine, remove, install)


def check(setup: Setup) -> None:
    formats: list[tuple[str, str, Callable[[Machine], None]]] = [
        ("archive", "*-linux-*.tar.gz", check_archive),
        ("deb", "*.deb", check_deb),
        ("rpm", "*.rpm", check_rpm),
    ]
    for name, pattern, check_format in formats:
        with boot(setup, name, pattern) as machine:
            check_format(machine)
        report(f"{name}: installed under systemd; push, tail, query and the agent work")
