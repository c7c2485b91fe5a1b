"""Taps that work: from `tap` to the last line, with sidecars and with a follower."""

import json
import signal

from support import IMAGE, wait_for
from taps import FOLLOW_RULES, MISSING_IMAGE, NOWHERE, TAP_RULES, TapTest, all_kinds, is_ready, session_of, workload


class Taps(TapTest):
    def test_each_kind_delivers_all_lines_and_is_restored(self) -> None:
        self.namespace.kubectl("patch", "serviceaccount", "default", "-p", '{"automountServiceAccountToken":false}')
        workloads = all_kinds()
        workloads[0]["spec"]["template"]["spec"]["automountServiceAccountToken"] = False
        del workloads[1]["spec"]["template"]["spec"]["containers"][0]["resources"]["requests"]
        workloads[2]["spec"]["replicas"] = 2
        self.start(*workloads)
        before = self.templates()
        self.assertIn("`deploy`", self.kube("tap --deployment rolling", 2))

        self.deploy()
        output = self.kube("tap --selector tier=web")
        session = session_of(output)
        self.assertEqual(output.count("Guaranteed"), 1)
        self.assertIn("Guaranteed pods of Deployment/rolling", output)

        # A deployment removes its old pod only after the new one is ready.
        wait_for("the end of the old pods", lambda: all(len(pod["spec"]["containers"]) == 2 for pod in self.pods()))
        status = {one["workload"]["name"]: one for one in json.loads(self.kube("status --json"))}
        expected = {
            "workload": {"kind": "StatefulSet", "name": "db", "namespace": self.namespace.name, "replicas": 2},
            "sessions": [session],
            "target": f"logtap-receiver.{self.namespace.name}:3100",
            "pods": [{"name": "db-0", "sidecar_running": True}, {"name": "db-1", "sidecar_running": True}],
            "ready": 2,
            "total": 2,
        }
        self.assertEqual(status["db"], expected)
        self.assertEqual(self.kube("status").count("1/1 pods forwarding"), 3)

        self.assertRegex(self.kube("check"), r"Taps: +Deployment/recreate is tapped(.*\n)+Leftovers: +none")
        check = json.loads(self.kube("check --json"))
        self.assertEqual(set(check), {"cluster", "rbac", "quotas", "orphans", "candidates"})
        counts = {key: len(found) for key, found in check["orphans"].items()}
        self.assertEqual(counts, {"sidecars": 4, "stale_workloads": 0, "receivers": 1})
        tapped = {key: expected[key] for key in ["workload", "sessions", "target"]}
        self.assertIn({**tapped, "target_reachable": True}, check["orphans"]["sidecars"])

        self.assertIn("Removed 1 session(s) from 1 workload(s)", self.kube("untap --daemonset probe"))
        self.kube("untap --daemonset probe", 3)
        self.kube(f"untap --session {session}")
        self.assert_no_trace(before)
        self.assert_whole_runs(self.fetch(), 5)

    def test_sidecar_keeps_its_rights_until_its_pod_has_ended(self) -> None:
        self.start(workload("Deployment", "shop"))
        before = self.templates()
        self.deploy()
        user = self.user_with(TAP_RULES)
        rights = json.loads(self.kube(f"check --json {user}"))["rbac"]
        self.assertIn({"check": {"resource": "pods", "verb": "create", "group": ""}, "allowed": False}, rights)
        self.assertIn("Skipped the trial of the image", self.kube(f"tap --deployment shop {user}"))
        [tapped] = [pod["metadata"]["name"] for pod in self.pods() if len(pod["spec"]["containers"]) == 2]

        self.namespace.kubectl("patch", "deployment", "shop", "-p", '{"spec":{"minReadySeconds":500}}')
        untap = self.background(f"kube untap --deployment shop {user}")
        untap.await_output("Waiting for Deployment/shop to replace 1 tapped pod")
        untap.process.send_signal(signal.SIGINT)
        self.assertEqual(untap.exit_code(), 1)
        self.assertIn(f"The role stays for Pod/{tapped}", untap.output())
        self.assertRegex(self.kube("check"), f"Leftovers: +Pod/{tapped} ")

        untap = self.background(f"kube untap --deployment shop {user}")
        untap.await_output("Waiting for Deployment/shop to replace 1 tapped pod")
        self.namespace.kubectl("exec", tapped, "-c", "app", "--", "kill", "-USR1", "1")
        wait_for("the restart", lambda: "restarted" in self.namespace.kubectl("logs", tapped, "--all-containers"))
        self.namespace.kubectl("patch", "deployment", "shop", "-p", '{"spec":{"minReadySeconds":0}}')
        self.assertEqual(untap.exit_code(), 0, untap.output())

        self.assert_no_trace(before)
        self.assert_whole_runs(self.fetch(), 2)

    def test_follower_has_the_pull_secrets_and_is_missed(self) -> None:
        self.namespace.kubectl("patch", "serviceaccount", "default", "-p", '{"imagePullSecrets":[{"name":"shared"}]}')
        shop = workload("Deployment", "shop")
        shop["spec"]["template"]["spec"]["imagePullSecrets"] = [{"name": "own"}]
        self.start(shop, workload("StatefulSet", "db"))
        before = self.templates()
        self.deploy()
        user = self.user_with(TAP_RULES + FOLLOW_RULES)

        self.assertIn(MISSING_IMAGE, self.kube(f"tap --deployment shop --follow --image {MISSING_IMAGE} {user}", 1))
        self.assert_no_trace(before)

        first = session_of(self.kube(f"tap --selector tier=web --follow --image {IMAGE} {user}"))
        [follower] = self.pods("logtap.dev/session")
        self.assertEqual(follower["spec"]["imagePullSecrets"], [{"name": "own"}, {"name": "shared"}])
        self.assertEqual(self.kube("status").count("1/1 pods forwarding"), 2)

        self.namespace.kubectl("delete", "pod", follower["metadata"]["name"])
        status = self.kube("status")
        self.assertEqual(status.count("0/1 pods forwarding"), 2)
        self.assertIn(f"Pod/logtap-follower-{first} is gone", status)

        second = session_of(self.kube(f"tap --statefulset db --follow {user}"))
        self.assertIn(second, self.kube(f"untap --statefulset db {user}", 2))
        self.kube(f"untap --session {first} {user}")
        self.namespace.kubectl("scale", "statefulset", "db", "--replicas=0")
        wait_for("the end of the pod", lambda: not self.pods("app=db"))
        self.kube(f"untap --statefulset db {user}")

        before[1]["replicas"] = 0
        self.assert_no_trace(before)
        entries = [entry for entry in self.fetch() if entry["labels"]["session"] == second]
        self.assert_whole_runs(entries, 1, from_start=False)

    def test_application_that_is_never_ready_is_tapped_and_untapped(self) -> None:
        shop = workload("Deployment", "shop")
        shop["spec"]["template"]["spec"]["containers"][0]["readinessProbe"] = {"tcpSocket": {"port": 80}}
        self.namespace.apply(shop)
        wait_for("the pod", lambda: any(pod["status"]["phase"] == "Running" for pod in self.pods()))
        before = self.templates()

        self.assertIn("cannot send lines", self.kube(f"tap --deployment shop {NOWHERE} --image {IMAGE}"))
        self.assertRegex(self.kube("status"), r"0/2 pods forwarding.*\n +problem: .*nowhere")

        untap = self.background("kube untap --deployment shop")
        untap.await_output("Scaled down ReplicaSet/shop-")
        untap.await_output("Waiting for the pods of Deployment/shop to become ready")
        untap.process.send_signal(signal.SIGINT)
        self.assertEqual(untap.exit_code(), 1)

        [pod] = self.pods()
        self.assertEqual((len(pod["spec"]["containers"]), is_ready(pod)), (1, False))
        self.assertEqual(self.templates(), before)
        self.assertEqual(self.namespace.items("roles"), [])
