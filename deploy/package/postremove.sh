#!/bin/sh
# What controllers wrote, and their user, go with dpkg --purge alone.
set -e
if [ "$1" = purge ]; then
	rm -rf /var/lib/attune /var/log/attune
	if getent passwd attune >/dev/null; then
		userdel attune
	fi
fi
if [ -d /run/systemd/system ]; then
	systemctl daemon-reload
fi
