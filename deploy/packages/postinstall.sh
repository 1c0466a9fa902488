#!/bin/sh
# Runs after the installation and after an upgrade. It never starts or restarts a member: a new member could
# form a cluster without its settings, and an upgrade of several machines could stop the majority.
set -e

# From version 253, systemd can wait until the member has loaded its files again.
version=$(systemctl --version 2>/dev/null | sed -n '1s/^systemd \([0-9]*\).*/\1/p')
if [ "${version:-0}" -ge 253 ]; then
	mkdir -p /usr/lib/systemd/system/concord.service.d
	printf '[Service]\nType=notify-reload\nExecReload=\n' >/usr/lib/systemd/system/concord.service.d/reload.conf
fi
if [ -d /run/systemd/system ]; then
	systemctl daemon-reload
fi

# dpkg passes "configure" and the previous version, rpm the number of installed versions.
if [ "$1" = configure ] && [ -n "$2" ] || [ "$1" -ge 2 ] 2>/dev/null; then
	if [ -d /run/systemd/system ] && systemctl is-active --quiet concord; then
		echo "The concord service still runs the previous version. Restart one member after another:"
		echo "  concord cluster status      shows whether the next member can be replaced, and what cannot be undone"
		echo "  systemctl restart concord"
	fi
else
	echo "The concord service is installed, but not started. Next step:"
	echo "  sudo concord init --start    on the first machine"
	echo "  sudo concord join TOKEN      on the others"
fi
