#!/bin/sh
# Only dpkg's purge removes the configuration and the state file. The user stays, because other files may belong to it.
set -eu

if [ "$1" = purge ]; then
	rm -f /etc/shardproxy/shardproxy.toml /var/lib/shardproxy/map /var/lib/shardproxy/map.seen
	rmdir /etc/shardproxy /var/lib/shardproxy 2>/dev/null || true # files of the operator keep their folder
fi
if [ -d /run/systemd/system ]; then
	systemctl daemon-reload || true
fi
