#!/usr/bin/env bash
# Makes a .deb, an .rpm and an archive of the programs in bin/, and puts them into bin/packages. The argument is the path of nfpm.
set -euo pipefail
cd "$(dirname "$0")/.."
nfpm=$1

root=bin/package-root
rm -rf "$root" bin/packages
trap 'rm -rf "$root"' EXIT
mkdir bin/packages
DESTDIR=$root PREFIX=/usr scripts/install.sh

VERSION=$(bin/shardproxy --version | awk '{ print $NF }')
ARCH=$(${GO:-go} env GOARCH)
# The SQL parser is in C. So the programs need the newest version of glibc of which they use a symbol.
GLIBC=$(objdump -p bin/shardproxy bin/shardctl | sed -n 's/.* GLIBC_\([0-9.]*\)$/\1/p' | sort -V | tail -n 1)
[ -n "$GLIBC" ] || { echo "package: the programs were not built with glibc, which the packages are for" >&2; exit 1; }
export VERSION ARCH GLIBC

for format in deb rpm; do
	"$nfpm" package --config packaging/nfpm.yaml --packager "$format" --target bin/packages/
done
archive=bin/packages/shardproxy-$VERSION-linux-$ARCH.tar.gz
tar --create --gzip --file "$archive" --owner 0 --group 0 --numeric-owner --sort name --directory "$root" usr
echo "created archive: $archive, for glibc $GLIBC or newer"
