#!/bin/sh
# The packages and the upload have this script as bin/node. Node.js needs libatomic.so.1, which minimal hosts lack, and
# an install cannot add a package to a client. The script uses only built-in commands, because a task's chroot can be bare.
home=$(CDPATH= cd -P "${0%/*}/.." && pwd) || exit
# LD_LIBRARY_PATH would hide the host's own library, so it is set only if Node.js cannot start without it. The loader
# skips the library of the other architecture.
_=$("$home/libexec/node" --version 2>&1) ||
  export LD_LIBRARY_PATH="${LD_LIBRARY_PATH:+$LD_LIBRARY_PATH:}$home/libatomic/x64:$home/libatomic/arm64"
exec "$home/libexec/node" "$@"
