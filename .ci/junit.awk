# Turns nextest's JUnit report into lines of three fields, separated by tabs: a kind, a test and a detail.
#
#   time             the test's duration in seconds
#   passed, failed   no detail
#   panic            one of the first lines of a failed test's panics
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
  match($0, " " name "=\"[^\"]*\"")
  return text(substr($0, RSTART + length(name) + 3, RLENGTH - length(name) - 4))
}

function record(kind, detail) { print kind "\t" test "\t" detail }

/<testcase / {
  test = attribute("classname") " " attribute("name")
  record("time", attribute("time"))
  failed = output = left = 0
}
/<(failure|error)[ \/>]/ && !failed { failed = 1; record("failed") }
/<system-(out|err)>/ { output = 1; left = 0 }
failed && output && /panicked at / { left = 8 }
left-- > 0 && text($0) ~ /[^ ]/ { line = $0; sub(/^ *</, "<", line); record("panic", text(line)) }
output && match($0, /skipped( in part)?, because .*/) {
  reason = text(substr($0, RSTART))
  if (!seen[test, reason]++) record("skip", reason)
}
/<\/system-(out|err)>/ { output = left = 0 }
/<\/testcase>|<testcase .*\/>/ && !failed { record("passed") }
