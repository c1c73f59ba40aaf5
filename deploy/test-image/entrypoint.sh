#!/bin/sh
# Testcontainers for Go passes options or a configuration file without the program's name.
case $1 in
  '' | -* | *.conf) exec redis-server "$@" ;;
  *) exec "$@" ;;
esac
