#!/usr/bin/env bash
# Installs the .deb of bin/packages into a new, minimal Debian or Ubuntu in a temporary folder, and runs scripts/package-inside.sh there.
# That needs root, chroot and namespaces. Without them, it unpacks the .deb and runs the demo with its programs.
set -euo pipefail
cd "$(dirname "$0")/.."

work=$(mktemp -d "${TMPDIR:-/tmp}/shardproxy-package-XXXXXX")
trap 'rm -rf --one-file-system "$work"' EXIT
chmod 755 "$work" # apt downloads as another user
cp bin/packages/shardproxy_*.deb "$work/shardproxy.deb"

# Mounts and processes of this namespace end with it, however the test ends.
apart=(unshare --mount --ipc --pid --fork --kill-child --mount-proc)

if ! "${apart[@]}" chroot / true 2>/dev/null; then
	echo "package-test: NOT INSTALLED, because chroot or unshare is not allowed here; only the programs of the .deb are tested" >&2
	dpkg-deb --extract "$work/shardproxy.deb" "$work/root"
	"$work/root/usr/bin/shardproxy" check --config "$work/root/usr/share/shardproxy/shardproxy.toml"
	SHARDPROXY_BIN=$work/root/usr/bin scripts/demo.sh
	exit
fi

scripts/setup.sh mmdebstrap
suite=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)
mirror() { # the source of this machine's apt for its own release
	# shellcheck disable=SC2016 # the variables are those of apt
	apt-get indextargets --format '$(REPO_URI)' "Release: $suite" 'Component: main' 'Identifier: Packages' "Origin: $(sed -n 's/^NAME="\([A-Za-z]*\).*/\1/p' /etc/os-release)" | sed -n 1p
}
[ -n "$(mirror)" ] || apt-get -q update

cp scripts/demo.sh scripts/package-inside.sh "$work"
# shellcheck disable=SC2016 # mmdebstrap gives the new root as $1
"${apart[@]}" mmdebstrap --mode=root --variant=apt --skip=cleanup --dpkgopt=force-unsafe-io \
	--customize-hook='mkdir "$1/test"' \
	--customize-hook="copy-in $work/shardproxy.deb $work/demo.sh $work/package-inside.sh /test" \
	--customize-hook='chroot "$1" env -u TMPDIR -u APT_CONFIG PATH=/usr/sbin:/usr/bin /test/package-inside.sh' \
	"$suite" "$work/root" "$(mirror)"
