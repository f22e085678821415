#!/bin/sh
# Makes what the service shardproxy needs and this machine lacks: its user, its state folder and a configuration. It starts nothing,
# and can be repeated. Run it as root. The .deb and the .rpm run it themselves.
set -eu

config=/etc/shardproxy/shardproxy.toml
state=/var/lib/shardproxy

getent group shardproxy >/dev/null || groupadd --system shardproxy
getent passwd shardproxy >/dev/null ||
	useradd --system --gid shardproxy --home-dir "$state" --no-create-home --shell /usr/sbin/nologin shardproxy

# Others may pass through, because root's "shardproxy dev" keeps the data of its servers below this folder. The folder may be from that.
if [ ! -d "$state" ] || [ "$(stat -c %u "$state")" = 0 ]; then
	install -d -o shardproxy -g shardproxy -m 751 "$state"
fi

# The file belongs to no package, so that no upgrade replaces it or asks about it.
if [ ! -e "$config" ] && [ ! -L "$config" ]; then
	[ -d /etc/shardproxy ] || install -d -g shardproxy -m 750 /etc/shardproxy
	example=$(cat @PREFIX@/share/shardproxy/shardproxy.toml)
	password=$(od -A n -N 16 -t x1 /dev/urandom | tr -d ' \n')
	install -g shardproxy -m 640 /dev/null "$config"
	# printf is a part of the shell, so no list of processes shows the password.
	printf '%s\n' "${example%%@ADMIN_PASSWORD@*}$password${example#*@ADMIN_PASSWORD@}" >"$config"
fi

if [ -d /run/systemd/system ]; then
	systemctl daemon-reload || true
fi
