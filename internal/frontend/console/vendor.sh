#!/usr/bin/env bash
# Fetches the libraries of web/lib from the npm registry, unchanged, and writes their checksums.
set -euo pipefail
lib=$(cd "$(dirname "$0")/web/lib" && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

# fetch PACKAGE@VERSION FILE...
fetch() {
  local archive
  archive=$(npm pack --silent "$1")
  tar -xzOf "$archive" package/LICENSE >"$lib/LICENSE-${1%@*}.txt"
  for file in "${@:2}"; do tar -xzOf "$archive" "package/$file" >"$lib/${file##*/}"; done
}
fetch htm@3.1.1 preact/standalone.module.js
fetch preact@10.5.15 # only its licence: the file of htm contains Preact
fetch uplot@1.6.32 dist/uPlot.iife.min.js dist/uPlot.min.css
fetch diff@9.0.0 libesm/diff/array.js libesm/diff/base.js
cd "$lib"
sha256sum -- *.js *.css >SHA256SUMS
