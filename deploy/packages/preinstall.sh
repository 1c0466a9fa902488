#!/bin/sh
# Runs before dpkg and rpm unpack the package. Creates the user and the group of the service.
set -e
getent group concord >/dev/null || groupadd --system concord
getent passwd concord >/dev/null ||
	useradd --system --gid concord --home-dir /var/lib/concord --no-create-home --shell /usr/sbin/nologin concord
