# Turns nextest's JUnit report into lines of three fields, separated by tabs: a kind, a test and a detail.
#
#   time             the test's duration in seconds
#   passed           no detail
#   failed           when the test began, and its duration
#   panic            one of the first lines of a failed test's panics, or else how the test ended
#   violation        a line in which a failed test reports two owners or lost writes (tests/src/failure.rs)
#   skip             a line in which the test says "skipped, because …" or "skipped in part, because …"

function text(xml) {
  gsub(/<[^>]*>/, "", xml)
  gsub(/\t/, " ", xml)
  gsub(/&lt;/, "<", xml)
  gsub(/&gt;/, ">", xml)
  gsub(/&quot;/, "\"", xml)
  gsub(/&apos;/, "\047", xml)
  gsub(/&amp;/, "\\&", xml)
  return xml
}

function attribute(name) {
  if (!match($0, " " name "=\"[^\"]*\"")) return ""
  return text(substr($0, RSTART + length(name) + 3, RLENGTH - length(name) - 4))
}

function record(kind, detail) { print kind "\t" test "\t" detail }

/<testcase / {
  test = attribute("classname") " " attribute("name")
  record("time", attribute("time"))
  period = attribute("timestamp") " " attribute("time")
  failed = output = left = panicked = 0
}
/<(failure|error)[ \/>]/ && !failed {
  failed = 1
  ending = attribute("type") (attribute("message") == "" ? "" : ": " attribute("message"))
  record("failed", period)
  # A timeout or a signal is the cause, whatever panics the test has caught before.
  if (ending !~ /^test failure/) { record("panic", ending); panicked = 1 }
}
/<system-(out|err)>/ { output = 1; left = 0 }
failed && output {
  line = text($0)
  sub(/^ +/, "", line)
  if (line ~ /TWO OWNERS|LOST WRITES/) record("violation", line)
  if (line ~ /^(stack backtrace:|note: run with `RUST_BACKTRACE)/) left = 0
  if (match(line, /panicked at /)) {
    # The location shares a line with the message, which matters more.
    location = substr(line, RSTART + RLENGTH) " "
    left = 8
  } else if (left-- > 0 && line != "" || line ~ /^(Error|not verified): /) {
    record("panic", location line)
    location = ""
    panicked = 1
  }
}
/<\/testcase>/ && failed && !panicked { record("panic", ending) }
output && match($0, /skipped( in part)?, because .*/) {
  reason = text(substr($0, RSTART))
  if (!seen[test, reason]++) record("skip", reason)
}
/<\/system-(out|err)>/ { output = left = 0 }
/<\/testcase>|<testcase .*\/>/ && !failed { record("passed") }
