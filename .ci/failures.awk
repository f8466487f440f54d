# Summarises the failed tests among the records of junit.awk in about 45 lines, so that the end of a log names them all.
# Tests with a safety violation come first.
BEGIN { FS = "\t"; LINES = 45; WIDTH = 300 }

$1 == "failed" { tests[++count] = $2 }
$1 == "stall" { stall[$2] = " (" $3 ")" }
$1 == "violation" { violations[$2, ++violated[$2]] = $3 }
$1 == "panic" { panics[$2, ++panicked[$2]] = $3 }

function report(test, room,    lines, n, i, seen) {
  for (i = 1; i <= violated[test]; i++) if (!seen[violations[test, i]]++) lines[++n] = violations[test, i]
  for (i = 1; i <= panicked[test]; i++) if (!seen[panics[test, i]]++) lines[++n] = panics[test, i]
  print test stall[test] (room < 1 ? ": " substr(lines[1], 1, WIDTH) : "")
  for (i = 1; i <= n && i <= room; i++) print "    " substr(lines[i], 1, WIDTH)
}

END {
  for (i = 1; i <= count; i++) if (violated[tests[i]]) order[++placed] = tests[i]
  for (i = 1; i <= count; i++) if (!violated[tests[i]]) order[++placed] = tests[i]
  for (i = 1; i <= count && i <= LINES; i++) report(order[i], int(LINES / count) - 1)
  for (; i <= count; i++) printf "%s%s", order[i], i < count ? ", " : "\n"
}
