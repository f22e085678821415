#!/usr/bin/env bash
# Puts PostgreSQL's own tests of PL/pgSQL into a folder: scripts/plpgsql-tests.sh FOLDER. They come from the distribution's source package of PostgreSQL.
# The system's lists of packages stay as they are.
set -euo pipefail
folder=$(cd "$1" && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
mkdir -p sources lists/partial
for file in /etc/apt/sources.list /etc/apt/sources.list.d/{debian,ubuntu}.sources; do
	[ ! -f "$file" ] || sed -E 's/^(Types: )?deb( |$)/\1deb-src\2/' "$file" >"sources/${file##*/}"
done
own=(-q -o Dir::Etc::SourceList=/dev/null -o "Dir::Etc::SourceParts=$work/sources" -o "Dir::State::Lists=$work/lists" -o "Dir::Cache=$work")
apt-get "${own[@]}" update

# The oldest version is that of the release, which mirrors keep longest.
package=$(apt-cache "${own[@]}" showsrc libpq5 | awk '/^Package:/ { name = $2 } /^Version:/ { print name "=" $2 }' | sort -V | sed -n 1p)
apt-get "${own[@]}" source --tar-only "$package"
tar -xf ./*.orig.tar.* --no-same-owner -C "$folder" --transform 's,.*/,,' --wildcards '*/plpgsql/src/sql/*.sql' '*/regress/sql/plpgsql.sql'
