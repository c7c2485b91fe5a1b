"""Taps that cannot work change nothing, or are rolled back."""

import json
import signal
import socket

from support import BINARY, BUSYBOX, IMAGE, wait_for
from taps import MISSING_IMAGE, NOWHERE, TAP_RULES, Background, TapTest, all_kinds, workload


class Faults(TapTest):
    def uids(self) -> list[str]:
        return [pod["metadata"]["uid"] for pod in self.pods()]

    def local_receiver(self) -> str:
        """Starts a receiver that this machine reaches, and no pod. Returns its address."""
        with socket.create_server(("127.0.0.1", 0)) as free:
            address = f"127.0.0.1:{free.getsockname()[1]}"
        command = [BINARY, "capture", "recv", "--listen", address, "--dir", f"{self.folder}/local"]
        Background(self, self.folder / "local.log", *command).await_output("listening on")
        return address

    def test_trial_refuses_before_any_pod_restarts(self) -> None:
        self.start(*all_kinds())
        before = self.templates()
        uids = self.uids()
        tap = f"tap --selector tier=web --target {self.local_receiver()}"

        self.assertRegex(self.kube(f"{tap} --image {MISSING_IMAGE}", 1), "nothing is tapped.*(ErrImagePull|BackOff)")
        self.assertIn("--version", self.kube(f"tap --all {NOWHERE} --image {BUSYBOX}", 1))
        self.assertIn("Insufficient cpu", self.kube(f"{tap} --image {IMAGE} --sidecar-cpu 999 --wait 5s", 1))
        self.assertIn("PodSecurity", self.kube(f"{tap} --image {IMAGE} --forwarder fluent-bit", 1))

        idle = workload("Deployment", "idle", replicas=0)
        idle["spec"]["template"]["spec"]["nodeSelector"] = {"pool": "none"}
        self.namespace.apply(idle)
        output = self.kube(f"tap --deployment idle {NOWHERE} --image {IMAGE}")
        self.assertIn("is untried for Deployment/idle", output)
        self.assertIn("no pod of Deployment/idle is tapped yet: it has no replicas", output)
        self.kube("untap --deployment idle")
        self.namespace.kubectl("delete", "deployment", "idle")

        limits = {"limits": [{"type": "Container", "max": {"memory": "100Mi"}}]}
        self.namespace.apply({"apiVersion": "v1", "kind": "LimitRange", "metadata": {"name": "small"}, "spec": limits})
        output = self.kube(f"{tap} --image {IMAGE} --sidecar-memory 60Mi", 1)
        self.assertIn("maximum memory usage", output)
        self.assertNotIn("can-i", output)

        self.namespace.kubectl("create", "quota", "small", "--hard=requests.memory=100Mi")
        wait_for("the quota's status", lambda: self.namespace.items("quota")[0]["status"].get("used"))
        self.assertIn("nothing is tapped: the quota small does not allow", self.kube(f"{tap} --image {IMAGE}", 1))
        quota = {"name": "small", "mem_hard": "100Mi", "mem_used": "64Mi", "cpu_hard": "", "cpu_used": ""}
        self.assertEqual(json.loads(self.kube("check --json"))["quotas"], [quota])

        self.assertEqual(self.uids(), uids)
        self.assert_no_trace(before)

    def test_missing_image_is_rolled_back_without_a_trial(self) -> None:
        self.start(*all_kinds())
        before = self.templates()
        user = self.user_with(TAP_RULES)

        # A stateful set is left with a pod that this user may not delete.
        self.kube(f"tap --statefulset db {NOWHERE} --image {MISSING_IMAGE} --no-rollback {user}", 1)
        self.assertIn("0/1 pods forwarding", self.kube("status"))
        output = self.kube(f"untap --statefulset db {user}", 4)
        self.assertIn(f"kubectl delete pod db-0 -n {self.namespace.name}", output)
        self.assertEqual(self.templates(), before)
        for command in ["status", "check"]:
            self.assertIn("Pod/db-0 of StatefulSet/db is not ready", self.kube(command))
        self.assertIn("Deleted Pod/db-0", self.kube("untap --all --force"))
        self.assert_no_trace(before)

        user = self.user_with([*TAP_RULES, ("", "pods", "delete")])
        output = self.kube(f"tap --all {NOWHERE} --image {MISSING_IMAGE} {user}", 1)
        self.assertEqual(output.count("Rolled back"), 4)
        self.assertNotIn("Tapped", output)
        self.assert_no_trace(before)

    def test_unreachable_target_and_broken_applications_are_rolled_back(self) -> None:
        fragile = workload("Deployment", "fragile", '[ -z "$TAPPED" ] && exec httpd -f -p 8080')
        pod = fragile["spec"]["template"]["spec"]
        source = {"fieldRef": {"fieldPath": "metadata.annotations['logtap.dev/tapped']"}}
        pod["containers"][0]["env"] = [{"name": "TAPPED", "valueFrom": source}]
        pod["containers"][0]["readinessProbe"] = {"tcpSocket": {"port": 8080}, "periodSeconds": 2}
        pod["terminationGracePeriodSeconds"] = 1
        self.start(workload("DaemonSet", "probe"), fragile)

        # Without a probe, a crashing container is ready for a moment at each restart.
        crashing = workload("StatefulSet", "db", "exit 3")
        crashing["spec"]["template"]["spec"]["containers"][0]["readinessProbe"] = {"tcpSocket": {"port": 8080}}
        self.namespace.apply(crashing)
        wait_for("a crash", lambda: "Back-off restarting" in self.namespace.kubectl("events"))
        before = self.templates()

        unreachable = self.background(f"kube tap --daemonset probe --image {IMAGE} --target {self.local_receiver()}")
        broken = self.background(f"kube tap --deployment fragile --image {IMAGE} {NOWHERE}")
        self.assertIn("replaces no pod while Pod/db-0", self.kube(f"tap --statefulset db --image {IMAGE} {NOWHERE}", 1))
        self.assertEqual(unreachable.exit_code(), 5)
        self.assertIn("cannot send lines", unreachable.output())
        self.assertEqual(broken.exit_code(), 1)
        self.assertIn("was started anew, and its container app fails", broken.output())

        self.assertEqual(self.templates(), before)
        self.namespace.kubectl("delete", "statefulset", "db", "--cascade=foreground")
        del before[1]
        self.assert_no_trace(before)

    def test_interrupt_and_quota_roll_back(self) -> None:
        self.start(workload("Deployment", "shop", replicas=2, minReadySeconds=500), workload("StatefulSet", "db"))
        before = self.templates()

        tap = self.background(f"kube tap --deployment shop {NOWHERE} --image {IMAGE}")
        tap.await_output("Waiting for the rollout of Deployment/shop")
        tap.process.send_signal(signal.SIGINT)
        tap.await_output("Rolled back Deployment/shop")
        self.namespace.kubectl("patch", "deployment", "shop", "-p", '{"spec":{"minReadySeconds":0}}')
        self.assertEqual(tap.exit_code(), 1)
        del before[0]["minReadySeconds"]
        self.assert_no_trace(before)

        self.namespace.kubectl("create", "quota", "small", "--hard=requests.memory=56Mi")
        wait_for("the quota's status", lambda: self.namespace.items("quota")[0]["status"].get("used"))
        self.assertIn("exceeded quota", self.kube(f"tap --statefulset db {NOWHERE} --image {IMAGE}", 1))
        self.assert_no_trace(before)
