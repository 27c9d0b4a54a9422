#!/bin/sh
# What controllers and proxies wrote, and their user, go with dpkg --purge alone.
set -e
if [ "$1" = purge ]; then
	rm -rf /var/lib/attune /var/lib/attune-proxy /var/log/attune
	if getent passwd attune >/dev/null; then
		userdel attune
	fi
fi
if [ -d /run/systemd/system ]; then
	systemctl daemon-reload
fi
