"""Moves the store of a kube-apiserver and a kube-controller-manager, which both keep running."""

import contextlib
import http.client
import json
import ssl
import threading
import urllib.request
from typing import Any

from world import CONCORD, ETCD, PATIENCE, Move, block, until

SERVER = "https://127.0.0.1:6443"
MAPS = "/api/v1/namespaces/default/configmaps"


class Kubernetes(Move):
    def open(self, path: str, body: object = None) -> Any:
        request = urllib.request.Request(
            SERVER + path, None if body is None else json.dumps(body).encode(),
            {"Authorization": "Bearer admin", "Content-Type": "application/json"})
        return urllib.request.urlopen(request, timeout=PATIENCE, context=ssl.create_default_context(cafile=self.dir / "apiserver.crt"))

    def call(self, path: str, body: object = None) -> Any:
        with self.open(path, body) as answer:
            return json.load(answer)

    def ready(self) -> bool:
        with self.open("/readyz") as answer:
            return bool(answer.read() == b"ok")

    def start_kubernetes(self) -> None:
        self.sh("openssl ecparam -name prime256v1 -genkey -noout -out accounts.key; echo admin,admin,admin,system:masters >tokens")
        self.start(
            f"kube-apiserver --etcd-servers http://{self.balancer.address} --bind-address 127.0.0.1 --advertise-address {CONCORD}"
            " --cert-dir . --token-auth-file tokens --service-cluster-ip-range 10.1.0.0/24 --disable-admission-plugins ServiceAccount"
            " --service-account-issuer https://kubernetes.default.svc"
            " --service-account-key-file accounts.key --service-account-signing-key-file accounts.key")
        until("kube-apiserver is ready", lambda: self.ready() and self.call("/api/v1/namespaces/default"))
        (self.dir / "kubeconfig").write_text(json.dumps({
            "clusters": [{"name": "c", "cluster": {"server": SERVER, "certificate-authority": "apiserver.crt"}}],
            "users": [{"name": "u", "user": {"token": "admin"}}],
            "contexts": [{"name": "x", "context": {"cluster": "c", "user": "u"}}], "current-context": "x"}))
        self.start("kube-controller-manager --kubeconfig kubeconfig --controllers deployment,replicaset --leader-elect=false --secure-port 0")
        self.written: list[tuple[str, int]] = []
        self.cache: dict[str, int] = {}
        self.went_back: list[str] = []
        self.ended = threading.Event()
        self.addCleanup(self.ended.set)
        for loop in self.write, self.inform:
            threading.Thread(target=loop, daemon=True).start()

    def write(self) -> None:
        """Creates up to five objects per second, and records those that are acknowledged."""
        while not self.ended.wait(0.2):
            with contextlib.suppress(OSError, http.client.HTTPException):
                meta = self.call(MAPS, {"metadata": {"generateName": "m-"}})["metadata"]
                self.written.append((meta["name"], int(meta["resourceVersion"])))

    def inform(self) -> None:
        """Fills self.cache as an informer does: it resumes its watch, and lists only after an error event."""
        version = 0
        while not self.ended.wait(0.2):
            with contextlib.suppress(OSError, http.client.HTTPException):
                if not version:
                    listed = self.call(MAPS)
                    for item in listed["items"]:
                        self.observe(item)
                    version = int(listed["metadata"]["resourceVersion"])
                with self.open(f"{MAPS}?watch=1&resourceVersion={version}") as events:
                    for event in map(json.loads, events):
                        version = 0 if event["type"] == "ERROR" else self.observe(event["object"])

    def observe(self, item: Any) -> int:
        name, version = item["metadata"]["name"], int(item["metadata"]["resourceVersion"])
        if version < self.cache.get(name, 0):
            self.went_back.append(name)
        self.cache[name] = version
        return version

    def check(self, name: str) -> None:
        """Checks that no write is lost, that no version goes back, and that the informers see changes."""
        goal = len(self.written) + 5
        until("writes succeed", lambda: len(self.written) >= goal)
        written = dict(self.written)
        self.assertEqual(list(written.values()), sorted(set(written.values())))
        until("the informer has all objects", lambda: all(key in self.cache for key in written))
        until("the store has all objects", lambda: set(written) <= {item["metadata"]["name"] for item in self.call(MAPS)["items"]})
        self.assertEqual(self.went_back, [])
        labels = {"app": name}
        pod = {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "c", "image": "unused"}]}}
        deployments = "/apis/apps/v1/namespaces/default/deployments"
        self.call(deployments, {"metadata": {"name": name}, "spec": {"replicas": 2, "selector": {"matchLabels": labels}, "template": pod}})
        # This status needs the controllers' informers for deployments, replica sets and pods.
        until("the controllers report two pods", lambda: self.call(f"{deployments}/{name}")["status"].get("replicas") == 2)

    def move(self) -> None:
        self.start_kubernetes()
        self.check("before")
        self.follow(block("2.", "console"))
        self.check("during")
        self.finish_copy()
        self.balancer.switch(CONCORD)
        self.check("after")

    def test_young_cluster(self) -> None:
        self.start_old_etcd(150_000)
        self.follow(block("1.", "console"))
        self.move()
        self.passed = True

    def test_old_cluster_and_back(self) -> None:
        self.start_old_etcd(3_000_000_000)
        self.follow(block("1.", "console"))
        self.follow(block("Start at a high revision", "shell", 0, "reference"))
        self.concord.stop()
        self.follow(block("Start at a high revision", "shell", 1, "reference"))
        self.follow(block("1.", "console"))
        self.move()

        self.balancer.switch(None)
        self.follow(block("Move back to etcd", "shell"))
        self.start_etcd("etcd-data")
        self.balancer.switch(ETCD)
        self.check("back")
        self.passed = True
