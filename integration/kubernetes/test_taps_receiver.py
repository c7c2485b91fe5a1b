"""The receiver in a cluster: its crashes, its resources, and the way of its lines to this machine."""

import json
import os
import signal
import unittest
import urllib.error
import urllib.request

from support import IMAGE, Object, run, wait_for
from taps import MISSING_IMAGE, RECEIVER_RULES, TapTest, session_of, workload

LAST_RELEASE = os.environ.get("TAILWATER_TEST_LAST_RELEASE", "")


class Receiver(TapTest):
    def receiver(self) -> Object:
        return self.pods("app.kubernetes.io/name=logtap-receiver")[0]

    def post(self, path: str, body: str, headers: dict[str, str], port: int = 3100) -> int:
        url = f"http://{self.receiver()['status']['podIP']}:{port}{path}"
        try:
            with urllib.request.urlopen(urllib.request.Request(url, body.encode(), headers), timeout=30) as response:
                return int(response.status)
        except urllib.error.HTTPError as error:
            error.close()
            return error.code

    def push(self, numbers: range, port: int = 3100) -> None:
        body = "".join(json.dumps({"msg": str(number), "labels": {"app": "test"}}) + "\n" for number in numbers)
        self.assertEqual(self.post("/logtap/raw", body, {}, port), 204)

    def numbers(self, capture: str) -> list[int]:
        return [int(entry["msg"]) for entry in self.entries(capture)]

    def crash(self) -> None:
        container = self.receiver()["status"]["containerStatuses"][0]["containerID"]
        run("ctr", "-n", "k8s.io", "task", "kill", "-s", "9", container.removeprefix("containerd://"))

    def await_restart(self) -> None:
        def is_back() -> bool:
            status = self.receiver()["status"]["containerStatuses"][0]
            return bool(status["ready"] and status["restartCount"] == 1)

        wait_for("the restart", is_back)

    def test_crashes_lose_no_line_in_a_namespace_with_a_quota(self) -> None:
        amounts = "requests.cpu=2,requests.memory=2Gi,limits.cpu=4,limits.memory=4Gi"
        self.namespace.kubectl("create", "quota", "compute", f"--hard={amounts}")
        wait_for("the quota's status", lambda: self.namespace.items("quota")[0]["status"].get("used"))

        output = self.kube(f"deploy --image {IMAGE} --receiver-memory 3Gi", 1)
        self.assertRegex(output, "exceeded quota.*--receiver-memory")
        self.assertNotIn("can-i", output)
        self.assertIn(MISSING_IMAGE, self.kube(f"deploy --image {MISSING_IMAGE}", 1))
        wait_for("the end of the receiver", lambda: not self.namespace.items("pods,services,secrets"))

        self.deploy()
        self.push(range(1000))
        self.assertIn("Already running", self.kube(f"deploy --image {IMAGE}"))
        self.assertIn("left alone", self.kube("deploy --image other", 1))

        token = self.receiver()["spec"]["containers"][0]["args"][-1]
        headers = {"Authorization": f"Bearer {token}", "X-Tailwater-Fetch-Key": token}
        self.assertEqual(self.post("/api/v1/capture/lines", '{"file":"","offset":0,"lines":0}', headers), 403)
        self.assertIn("get secrets", self.kube(f"deploy --cleanup {self.user_with(RECEIVER_RULES)}", 4))

        self.crash()
        self.await_restart()
        self.push(range(1000, 2000))
        self.crash()
        self.kube(f"deploy --cleanup --dir {self.folder}/capture")
        self.assertEqual(self.numbers("capture"), list(range(2000)))
        self.assertEqual(self.namespace.items("services,secrets"), [])

    def test_copy_goes_on_after_crashes_of_both_ends(self) -> None:
        limits = {"limits": [{"type": "Container", "max": {"memory": "300Mi"}, "defaultRequest": {"memory": "32Mi"}}]}
        self.namespace.apply({"apiVersion": "v1", "kind": "LimitRange", "metadata": {"name": "small"}, "spec": limits})
        # These rights allow no WebSocket and no secret.
        user = self.user_with(RECEIVER_RULES)
        command = f"capture recv --in-cluster --image {IMAGE} --dir {self.folder}/live --max-file 20KB {user}"

        recv = self.background(command)
        recv.await_output("Writing to")
        self.assertIn("can fetch its lines", recv.output())
        self.assertEqual(self.receiver()["spec"]["containers"][0]["resources"]["limits"], {"memory": "300Mi"})
        wait_for("the receiver", lambda: self.receiver()["status"]["containerStatuses"][0]["ready"])
        self.push(range(1000), 9000)
        self.crash()
        self.await_restart()

        self.push(range(1000, 2000), 9000)
        cursor = self.folder / "live/.receiver.json"
        wait_for("the copy", lambda: cursor.exists() and json.loads(cursor.read_text())["cursor"]["lines"] == 2000)
        recv.process.kill()
        recv.exit_code()
        self.push(range(2000, 3000), 9000)

        recv = self.background(command)
        recv.await_output("Writing to")
        recv.process.send_signal(signal.SIGINT)
        self.assertEqual(recv.exit_code(), 0, recv.output())
        self.assertEqual(self.numbers("live"), list(range(3000)))
        wait_for("the end of the receiver", lambda: not self.namespace.items("pods,services"))

    def test_status_says_forwarding_only_while_lines_can_arrive(self) -> None:
        self.start(workload("Deployment", "shop"))
        before = self.templates()
        self.deploy()
        self.assertIn("has the port 3100", self.kube("tap --deployment shop --target logtap-receiver:9000", 5))
        self.kube("tap --deployment shop --target logtap-receiver:3100")
        self.await_status("1/1 pods forwarding")

        self.crash()
        self.await_restart()
        self.assertRegex(self.await_status("1/1 pods forwarding"), "Restarts: +1")

        self.namespace.kubectl("delete", "role", "logtap-forwarder")
        self.assertRegex(self.kube("status"), r"0/1 pods forwarding.*\n +problem: .*has lost the role")
        rights = ["--verb=get,list,watch", "--resource=pods,pods/log"]
        self.namespace.kubectl("create", "role", "logtap-forwarder", *rights)

        self.namespace.kubectl("patch", "pod", "logtap-receiver", "-p", '{"spec":{"activeDeadlineSeconds":1}}')
        self.assertIn("0/1 pods forwarding", self.await_status("is dead"))
        self.assertIn("lost its capture", self.kube(f"deploy --cleanup --dir {self.folder}/capture", 1))

        self.namespace.kubectl("delete", "pod", "logtap-receiver")
        [status] = json.loads(self.kube("status --json"))
        self.assertEqual((status["ready"], status["pods"][0]["sidecar_running"]), (0, True))
        self.assertIn("is gone", status["problem"])
        self.assertIn("is gone", self.kube(f"tap --deployment shop --image {IMAGE} --target logtap-receiver:3100", 5))
        self.assertIn("lost its capture", self.kube(f"deploy --cleanup --dir {self.folder}/capture", 1))

        self.assertIn("are lost with the forwarders", self.kube("untap --deployment shop"))
        self.assertIn("Deleted Service", self.kube("deploy --cleanup"))
        self.assert_no_trace(before)

    def test_cleanup_waits_for_the_pods_that_untap_has_not(self) -> None:
        shop = workload("Deployment", "shop", strategy={"type": "Recreate"})
        shop["spec"]["template"]["spec"]["containers"][0]["lifecycle"] = {"preStop": {"sleep": {"seconds": 6}}}
        self.start(shop)
        self.deploy()
        self.kube("tap --deployment shop")

        self.assertIn("The role stays", self.kube("untap --deployment shop --wait 0s"))
        self.assert_whole_runs(self.fetch(), 1)

        wait_for("the new pod", lambda: all(len(pod["spec"]["containers"]) == 1 for pod in self.pods()))
        self.kube("deploy --cleanup")
        self.assertEqual(self.namespace.items("roles,rolebindings"), [])

    @unittest.skipUnless(LAST_RELEASE, "TAILWATER_TEST_LAST_RELEASE names no binary")
    def test_taps_and_receiver_of_the_last_release_are_seen_and_removed(self) -> None:
        self.start(workload("Deployment", "shop"), workload("StatefulSet", "db"))
        before = self.templates()
        self.kube(f"deploy --image {IMAGE}", binary=LAST_RELEASE)
        tap = f"tap --image {IMAGE} --target logtap-receiver:3100"
        self.kube(f"{tap} --deployment shop", binary=LAST_RELEASE)
        follower = session_of(self.kube(f"{tap} --statefulset db --follow", binary=LAST_RELEASE))
        wait_for("both taps", lambda: self.kube("status").count("1/1 pods forwarding") == 2)

        self.kube("untap --statefulset db")
        self.kube("untap --deployment shop")
        self.assert_no_trace(before)
        entries = self.fetch()
        self.assertTrue(any(entry["labels"]["session"] == follower for entry in entries))
        self.assert_whole_runs([entry for entry in entries if entry["labels"]["session"] != follower], 1)
