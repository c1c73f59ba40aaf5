#!/bin/sh
# Runs Debian's redis-cli with the image's port. Tests compare its output, so by default it prints
# no warning about a password, and no quotes, even at a terminal.
host=127.0.0.1 port=${FENCEPOST_PORT:-6379}

# redis-cli rejects an option and its value in one argument, but Testcontainers for Node.js passes
# the password that way.
while [ $# -gt 1 ]; do
  case $1 in
    -[ahp]) option=$1 value=$2; shift ;;
    -[ahp]?*) value=${1#-?}; option=${1%"$value"} value=${value# } ;;
    --raw) option=$1 ;;
    --) shift; break ;;
    *) break ;;
  esac
  shift
  case $option in
    -a) export REDISCLI_AUTH="$value" ;;
    -h) host=$value ;;
    -p) port=$value ;;
  esac
done

exec /usr/bin/redis-cli -h "$host" -p "$port" --raw --no-auth-warning "$@"
