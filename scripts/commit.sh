#!/usr/bin/env bash
# Prints the time (UTC) and the hash of the commit that this source is, or nothing if that is unknown. It needs neither tags nor history.
set -euo pipefail
cd "$(dirname "$0")/.."

# shellcheck disable=SC2016 # git archive fills this in: see .gitattributes
commit='$Format:%ct %H$'
changed=
if [[ $commit == '$'* ]]; then
	[ -e .git ] || exit 0 # a repository around this folder is that of another project
	commit=$(git log -1 --no-show-signature --format='%ct %H')
	[ -z "$(git --no-optional-locks status --porcelain --untracked-files=no)" ] || changed=.changed
fi
read -r seconds hash <<<"$commit"
echo "$(date -u -d "@$seconds" +%Y%m%d%H%M%S).${hash:0:8}$changed"
