#!/bin/sh
# Starts Fencepost on the Node.js in its Linux archive, where this file is bin/fencepost.

# A job of "fencepost run" gets the caller's environment from this copy, because a shell adds some
# variables and drops others. The copy has several parts, because Linux limits a variable's size.
# The last part is only padding, so that an empty environment has a copy too.
count=0
case " $* " in *' run '*)
  # An inherited option for tracing would log the secrets in the environment.
  set +x
  for part in $({ command -p base64 -w 100000 && echo '='; } 2> /dev/null < /proc/self/environ); do
    export "_FENCEPOST_ENVIRONMENT_$count=$part"
    count=$((count + 1))
  done
esac
unset "_FENCEPOST_ENVIRONMENT_$count"

# NODE_OPTIONS may be meant for another program, or for another version of Node.js. Only a heap size
# with which Fencepost can start applies, because a server may need that heap for its data.
heap=${NODE_OPTIONS:+$(printf '%s\n' "$NODE_OPTIONS" |
  command -p sed -nE 's/.*(--max[-_]old[-_]space[-_]size=)"?([1-9][0-9]{2,6})([^0-9].*)?$/\1\2/p')}
unset NODE_OPTIONS

file=$(command -p readlink -f -- "$0") || exit
# Without the flag, V8 sizes its young generation by the machine, which wastes memory.
# shellcheck disable=SC2086 # An empty $heap must be no argument.
exec "${file%/*/*}/runtime/node" --max-semi-space-size=16 $heap "${file%/*}/fencepost.js" "$@"
