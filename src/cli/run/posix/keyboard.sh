# Reports signals from the keyboard, a line for each. Ctrl-C goes to the whole process group, so to this process too; `kill -INT`
# reaches only the process that it names. Ends with its input.
trap 'heard=yes; echo INT' INT
trap 'heard=yes; echo QUIT' QUIT
while :; do
  heard=
  # A signal ends `read` too, and shells differ in what it then returns.
  read -r line || [ -n "$heard" ] || exit 0
done
