"""The examples of the README and a program for LogFleet, run with the installed wheels."""

import os
import re
import signal
import subprocess
import sys
from importlib import metadata
from pathlib import Path

from support import DEADLINE, ServerCase, repeating

# The calls of LogFleet's documented example, with its names of parameters.
LOGFLEET_PROGRAM = """
import logfleet

with logfleet.Client(token="TOKEN").stream(agent_id="edge-02", timeout=300, filters={"level": ["ERROR"]}) as lines:
    for line in lines:
        print(line.level, line.message)
"""


class Documents(ServerCase):
    def start(self, program: str, **variables: str) -> subprocess.Popen[str]:
        # A child would inherit an ignored SIGINT, which background jobs may have.
        signal.signal(signal.SIGINT, signal.default_int_handler)
        process = subprocess.Popen(
            [sys.executable, "-u", "-W", "error", "-c", program],
            cwd=self.server.folder,
            env={**os.environ, "TAILWATER_ADDR": self.server.url, **variables},
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        self.enter(process)
        self.addCleanup(process.kill)
        return process

    def test_c4_readme_examples_run(self) -> None:
        readme = (Path(__file__).parent.parent / "README.md").read_text(encoding="utf-8")
        examples = re.findall(r"```python\n(.*?)```", readme, re.DOTALL)
        expected = [
            "timed out",
            "order 18 paid",
            "order 17 paid",
            "dropped: 0",
            "order 20 paid",
            "timed out",
            "404",
            "edge-01",
        ]
        write = self.server.start_agent("edge-01")
        with repeating(lambda: write("level=error upstream timed out"), 0.05):
            for example, text in zip(examples, expected, strict=True):
                process = self.start(example, TAILWATER_TOKEN=str(self.server.token))
                output, errors = process.communicate(timeout=DEADLINE)
                assert (process.returncode, errors) == (0, ""), example + errors
                assert text in output, example + output

    def test_pytest_example_of_the_manual_passes_and_fails(self) -> None:
        page = (Path(__file__).parents[3] / "docs/expect.md").read_text(encoding="utf-8")
        [example] = re.findall(r"```python\n(.*?)```", page, re.DOTALL)
        run_pytest = "import pytest; raise SystemExit(pytest.main(['-q', '-p', 'no:cacheprovider', 'test_shop.py']))"

        for level, code, text in (("info", 0, "1 passed"), ("error", 1, "Unexpected: expected no line")):
            (self.server.folder / "test_shop.py").write_text(example.replace("level=info", f"level={level}"))
            process = self.start(run_pytest, TAILWATER_TOKEN=str(self.server.token), PYTEST_DISABLE_PLUGIN_AUTOLOAD="1")
            output, errors = process.communicate(timeout=DEADLINE)
            assert process.returncode == code, output + errors
            assert text in output, output

    def test_e1_logfleet_program_runs_until_ctrl_c(self) -> None:
        write = self.server.start_agent("edge-02")
        process = self.start(LOGFLEET_PROGRAM.replace("TOKEN", self.server.add_token("read")))
        assert process.stdout
        with repeating(lambda: write("level=info fine\nlevel=error broken"), 0.05):
            assert process.stdout.readline() == "ERROR level=error broken\n"
        assert len(self.client.sessions()) == 1
        process.send_signal(signal.SIGINT)
        _, errors = process.communicate(timeout=DEADLINE)
        assert errors.endswith("KeyboardInterrupt\n"), errors
        assert self.client.sessions() == []

    def test_c4_wheels_are_typed_and_need_only_websockets(self) -> None:
        for name, module, needs in (
            ("tailwater-client", "tailwater", "websockets"),
            ("tailwater-logfleet", "logfleet", "tailwater-client"),
        ):
            wheel = metadata.distribution(name)
            assert f"{module}/py.typed" in map(str, wheel.files or ())
            assert [re.split(r"[^\w-]", requirement)[0] for requirement in wheel.requires or ()] == [needs]
