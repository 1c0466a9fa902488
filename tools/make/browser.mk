# Prepares the suites that open the web console in a browser.

.PHONY: browser-tools
browser-tools:
	$(MAKE) console-bundle
	$(MAKE) build
	command -v chromium >/dev/null && PATH="$$PATH:/usr/sbin" command -v nginx >/dev/null || apt-get install -y --no-install-recommends chromium nginx
	npm --prefix test/browser ci --no-audit --no-fund
