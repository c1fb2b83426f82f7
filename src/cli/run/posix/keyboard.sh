# Prints a line for each SIGINT and SIGQUIT that it receives, and answers each input line with "SYNC". Exits at end of input.
trap 'heard=yes; echo INT' INT
trap 'heard=yes; echo QUIT' QUIT
while :; do
  heard=
  # A signal also interrupts `read`, and shells differ in what it then returns.
  if read -r line; then echo SYNC; else [ -n "$heard" ] || exit 0; fi
done
