#!/bin/sh
# Makes the user and the directories. It starts nothing, and an upgrade restarts nothing: controllers
# that were restarted on all machines at once would lose what they have in memory.
set -e
if ! getent passwd attune >/dev/null; then
	useradd --system --user-group --home-dir /var/lib/attune --no-create-home --shell /usr/sbin/nologin attune
fi
for dir in /var/lib/attune /var/log/attune; do
	[ -d "$dir" ] || install -d -o attune -g attune -m 0700 "$dir"
done
if [ -d /run/systemd/system ]; then
	systemctl daemon-reload
fi
