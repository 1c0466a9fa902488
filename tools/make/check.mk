# Checks of one part of the product: make check SUITE=NAME

include tools/make/common.mk
include tools/make/browser.mk

secrets: ## search the output and the files of one member and of three members for secrets
	go test -tags long ./cmd/concord -run '^(TestScannerFindsLeaks|TestSecrets)' -count=1 -v -timeout 30m

command-rights: ## run each client command with each kind of caller, in a new cluster, with a new leader and after a restart
	go test -tags long ./cmd/concord -run '^TestRights$$' -count=1 -timeout 30m

security: ## run govulncheck and gosec (downloads both); .ci/gosec.txt lists the reviewed findings
	.ci/security

# Fuzz tests of the decoders that process unauthenticated input; see docs/reference/security.md.
UNAUTHENTICATED = ./server:FuzzMethods ./server:FuzzHTTP ./server:FuzzConnection ./internal/server/grpcwire:FuzzGunzip \
	./internal/api/gate:FuzzJWT ./internal/api/etcdapi:FuzzExtensions \
	./internal/setup/invitation:FuzzParse ./kv:FuzzParseSecretToken ./internal/api/httpapi/adminapi:FuzzRead ./internal/api/httpapi/adminapi:FuzzToken ./internal/member:FuzzPeerRequest ./internal/cluster/transport:FuzzFrames ./internal/cluster/transport:FuzzHandshake ./internal/cluster/transport:FuzzEndpoint \
	./internal/api/httpapi/keysapi:FuzzMergeJSON ./internal/api/httpapi/keysapi:FuzzETags ./internal/api/dnsapi:FuzzRespond ./internal/api/etcdapi/kvstream:FuzzPlainPut \
	./internal/cluster/bootstrap:FuzzMessage ./internal/replica/core:FuzzReceive ./internal/replica/core:FuzzPayload \
	./internal/storage/snapshot:FuzzVerify \
	./internal/cluster/discovery:FuzzGossip ./internal/cluster/discovery:FuzzState ./internal/cluster/discovery:FuzzAnnouncement ./internal/cluster/discovery:FuzzBeacon ./internal/cluster/discovery:FuzzSeeds
LONG ?= 10m
fuzz-long: ## fuzz all decoders of unauthenticated input, for LONG (10m) each
	.ci/fuzz $(LONG) $(UNAUTHENTICATED)

newest-grpc: ## test the server with the newest release of gRPC, in a copy of the source (downloads gRPC)
	.ci/newest-grpc

openapi: ## validate requests and responses against api/openapi.yaml (downloads a validator)
	go -C test/compat/openapi test -count=1 .

sdk: ## check, test and install the libraries for Python and TypeScript, and run the short form of the campaign clients (needs Node.js 26)
	.ci/sdk

eventsource: ## test event streams with Chromium while the leader is killed (as root, it installs Chromium)
	go -C test/programs run ./eventsource

console: browser-tools ## test the web console in Chromium, with axe-core, nginx and killed members; SCREENSHOTS=DIR saves pictures (needs Node.js 26)
	node --test --test-concurrency=1 test/browser/*.test.js

telemetry: ## test the alert rules and the dashboard (installs Debian's prometheus, which needs root)
	command -v promtool >/dev/null || apt-get install -y --no-install-recommends prometheus
	promtool check rules deploy/prometheus/alerts.yaml
	promtool test rules deploy/prometheus/alerts_test.yaml deploy/grafana/concord_test.yaml
	go test ./internal/telemetry/metrics ./internal/telemetry/docgen -count=1

kubernetes: ## check the Helm chart, and run its manual on a real Kubernetes, with random failures and seed SEED (1); needs root
	go -C test/kubernetes test -count=1
	test/kubernetes/placement
	SEED=$(SEED) test/kubernetes/run

packages-repeat: ## build the packages twice, compare them, and install them on simulated machines (needs root and Debian)
	.ci/run packages

packages-test: ## run the packages and the image on new Debian systems with systemd (needs root; debootstrap downloads Debian)
	$(MAKE) packages
	apt-get install -y --no-install-recommends debootstrap
	.ci/packages --fresh

platforms: ## run the program for Windows under Wine, and the one for arm64 under QEMU; needs root and Debian
	test/platforms/run
