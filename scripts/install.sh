#!/usr/bin/env bash
# Copies the programs of bin/, the systemd unit, completion, the example configuration and the manual below DESTDIR and PREFIX.
# make install and make package run it. It changes nothing else on the machine: packaging/setup.sh makes the user and the configuration.
set -euo pipefail
cd "$(dirname "$0")/.."
umask 022

prefix=${PREFIX%/}
[[ $PREFIX =~ ^/[[:alnum:]/._+-]*$ ]] || {
	echo "install: PREFIX must start with / and have only letters, digits and / . _ + -, because the unit names it: $PREFIX" >&2
	exit 1
}
to=${DESTDIR:-}$prefix

# put writes its input to a new file, so that a running program is not disturbed.
put() { # mode, path below the prefix
	mkdir -p "$(dirname "$to/$2")"
	cat >"$to/$2.new"
	chmod "$1" "$to/$2.new"
	mv -f "$to/$2.new" "$to/$2"
}

for program in shardproxy shardctl; do
	put 755 "bin/$program" <"bin/$program"
	"bin/$program" completion bash | put 644 "share/bash-completion/completions/$program"
	"bin/$program" completion zsh | put 644 "share/zsh/site-functions/_$program"
	"bin/$program" completion fish | put 644 "share/fish/vendor_completions.d/$program.fish"
done
sed "s|@PREFIX@|$prefix|" packaging/shardproxy.service | put 644 lib/systemd/system/shardproxy.service
sed "s|@PREFIX@|$prefix|" packaging/setup.sh | put 755 share/shardproxy/setup
put 644 share/shardproxy/shardproxy.toml <packaging/shardproxy.toml
find README.md CONTRIBUTING.md docs configs -type f | while read -r file; do
	put 644 "share/doc/shardproxy/$file" <"$file"
done
