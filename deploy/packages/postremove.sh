#!/bin/sh
# Runs after the files were deleted. The data, the keys and their owner remain. dpkg passes "remove" or "purge"
# if this is no upgrade, rpm 0.
set -e
case "$1" in
remove | purge | 0)
	rm -rf /usr/lib/systemd/system/concord.service.d /var/cache/concord
	if [ -d /run/systemd/system ]; then
		systemctl daemon-reload
	fi
	if [ -d /var/lib/concord ]; then
		echo "The data of the member remains in /var/lib/concord, and its keys in /etc/concord/keys."
	fi
	;;
esac
