#!/usr/bin/env bash
# Changes the module path in every go.mod file, import and document of a Git checkout.
#
#   packaging/set-module-path.sh example.com/you/keelson
set -euo pipefail
cd "$(dirname "$0")/.."

if [[ $# != 1 || ! $1 =~ ^[A-Za-z0-9][A-Za-z0-9._~/-]*$ ]]; then
  echo "usage: $0 NEW-MODULE-PATH" >&2
  exit 2
fi
OLD=$(sed -n 's/^module //p' go.mod)
export OLD NEW=$1

# The project's name is also that of the container image, the Debian package and a directory in api/,
# so only these forms are replaced.
git grep -lIzF "$OLD" -- . ':!packaging/set-module-path.sh' | xargs -0 perl -pi -e '
  next if /x06proto3/; # a serialized protobuf descriptor, in which strings have a length prefix
  s{(?<![\w./-])\Q$ENV{OLD}\E(?=/(api|bench|cmd|embed|internal|packaging|test)\b)}{$ENV{NEW}}g; # packages
  s{(?<![\w./-])\Q$ENV{OLD}\E(?=[ \@]v0\.0\.0| =>)}{$ENV{NEW}}g;                                 # require, replace
  s{(?<=-replace[ =])\Q$ENV{OLD}\E(?==)}{$ENV{NEW}}g;                                           # go mod edit
  s{^module \Q$ENV{OLD}\E$}{module $ENV{NEW}};
  s{= "\Q$ENV{OLD}\E/"}{= "$ENV{NEW}/"};                                                        # prefix constants
'

# The new path can sort differently among the imports and requirements.
git ls-files -z '*.go' | xargs -0 gofmt -w
git ls-files -z go.mod '*/go.mod' | xargs -0 -n1 go mod edit -fmt

echo "The module path is now $NEW. Review the changes with git diff, then run make test."
