#!/usr/bin/env bash
# The life of the .deb on a new machine: install, run the demo, run the service, upgrade, remove, purge.
# scripts/package-test.sh runs this in a temporary root. It is not for a real machine.
set -Eeuo pipefail
[ "$0" = /test/package-inside.sh ] || { echo "run make package-test instead" >&2; exit 1; }
cd /test
trap 'echo "package-test: failed in line $LINENO: $BASH_COMMAND" >&2; tail -n 30 /test/*.log >&2' ERR

config=/etc/shardproxy/shardproxy.toml
add() { DEBIAN_FRONTEND=noninteractive apt-get -y -q install --no-install-recommends "$@" >apt.log 2>&1; }
as() { setpriv --reuid "$1" --regid "$(id -g "$1")" --clear-groups "${@:2}"; }
await() { # a command that succeeds within a minute
	local end=$((SECONDS + 60))
	until "$@" >await.log 2>&1; do
		[ "$SECONDS" -lt "$end" ]
		sleep 0.1
	done
}

echo "== The package brings all that its programs need, and starts nothing"
add ./shardproxy.deb
version=$(dpkg-query -W -f '${Version}' shardproxy)
[ "$(shardproxy --version)" = "shardproxy version $version" ]
[ "$(shardctl --version)" = "shardctl version $version" ]
[ -z "$(grep -ls '^shardproxy$' /proc/[0-9]*/comm || true)" ]
[ -z "$(find /etc -name shardproxy.service)" ]
for program in shardproxy shardctl; do
	ls /usr/share/{bash-completion/completions/$program,zsh/vendor-completions/_$program,fish/vendor_completions.d/$program.fish}
done

echo "== Only root and the service can read the configuration"
[ "$(stat -c '%U:%G %a' "$config")" = "root:shardproxy 640" ]
as shardproxy shardproxy check --config "$config"
password=$(sed -n 's/^secret = "\([0-9a-f]\{32\}\)"$/\1/p' "$config")
[ -n "$password" ]

echo "== The demo, with the installed programs"
mkdir -p /etc/postgresql-common/createcluster.d
echo 'create_main_cluster = false' >/etc/postgresql-common/createcluster.d/none.conf
add postgresql
SHARDPROXY_BIN=/usr/bin ./demo.sh >demo.log 2>&1
grep -E 'transactions meanwhile|each once' demo.log

echo "== The command of the unit, as its user, with the example configuration"
shardproxy dev --dir /tmp/dev --ephemeral --shards 2 --replicas 0 --servers-only >dev.log 2>&1 &
servers=$!
trap '[ -z "${SHARDCTL_DSN-}" ] || shardctl shutdown || true; kill "$servers"' EXIT # after a failure, mmdebstrap would wait for them
await test -s /tmp/dev/dev.json
catalog=$(sed -n 's/^ *"catalog": "\(.*\)".*/\1/p' /tmp/dev/dev.json)
# The network is that of the machine around this root, so the ports are free ones, and clients use the Unix socket.
sed -i -e "s|^dsn = .*|dsn = \"${catalog//&/\\&}\"|" -e 's|"change me"|"app"|' -e 's|^name = "shardproxy"|name = "dev"|' \
	-e 's|^addresses = .*|addresses = []\nunix_socket_dir = "/run/shardproxy"|' -e 's|:9932"|:0"|' "$config"
unit() { sed -n "s/^$1=//p" /usr/lib/systemd/system/shardproxy.service; }
install -d -o "$(unit User)" "/run/$(unit RuntimeDirectory)"
read -ra start <<<"$(unit ExecStart)"
as "$(unit User)" "${start[@]}" >serve.log 2>&1 &
service=$!
export SHARDCTL_DSN="host=/run/shardproxy port=6432 user=admin password=$password"
await shardctl status
shardctl status | grep -F "shardproxy $version"
app='host=/run/shardproxy port=6432 user=app password=app dbname=app'
await psql -X "$app" -c '' # the console answers before the shards are prepared
[ "$(psql -XqAt "$app" -c 'CREATE TABLE users (id int PRIMARY KEY)' \
	-c 'INSERT INTO users VALUES (1), (2), (3), (4)' -c 'SELECT sum(id) FROM users')" = 10 ]
await test -s /var/lib/shardproxy/map

echo "== An upgrade leaves the configuration and the running proxy alone"
cp "$config" edited.toml
dpkg --install shardproxy.deb >apt.log
cmp "$config" edited.toml
shardctl shutdown
wait "$service"
kill "$servers"
wait "$servers"
trap - EXIT

echo "== Remove keeps the configuration, and purge does not"
dpkg --remove shardproxy >apt.log
cmp "$config" edited.toml
dpkg --purge shardproxy >apt.log
[ -z "$(find /etc /usr /var/lib -name '*shardproxy*')" ]
echo "package-test: ok"
