#!/bin/sh
# Stops the service when the package is removed, but not when it is upgraded. dpkg says "remove", and rpm says that 0 versions will be left.
set -eu

if [ "$1" = remove ] || [ "$1" = 0 ]; then
	if [ -d /run/systemd/system ]; then
		systemctl disable --now shardproxy.service || true
	fi
fi
