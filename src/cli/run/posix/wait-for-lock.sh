# Waits until holdfast holds the lock, then becomes COMMAND. It stays the same process, so COMMAND's id is known before the lock
# is asked for.
# Arguments: CHANNEL COMMAND [ARG...]. CHANNEL is a descriptor. holdfast writes two lines to it, HOLDFAST_TOKEN and HOLDFAST_HELD,
# or closes it when COMMAND is not to run. $0 is "holdfast": when exec fails, the shell's message begins like one of ours.
channel=$1
shift
eval "{ IFS= read -r HOLDFAST_TOKEN && IFS= read -r HOLDFAST_HELD; } <&$channel" || exit 125
export HOLDFAST_TOKEN HOLDFAST_HELD
# systemd names the process that its sockets and its watchdog are for. That was holdfast, and is COMMAND now.
if [ "$LISTEN_PID" = "$PPID" ]; then
  LISTEN_PID=$$
  unset LISTEN_PIDFDID
fi
[ "$WATCHDOG_PID" = "$PPID" ] && WATCHDOG_PID=$$
eval "exec $channel<&-"
exec "$@"
