#!/usr/bin/env perl
# Passes the output of test programs through, and appends the slowest tests and programs to a file:
#
#   ... | .ci/times.pl FILE STAGE
#
# Stable Rust reports when a test ends, not when it begins. The beginning is inferred: tests start in the order of
# their names, one per thread, each when another one ends.
use strict;
use warnings;
use Time::HiRes 'time';

my $threads = $ENV{RUST_TEST_THREADS} || qx(nproc) || 1;
my ($program, $began, @ended, @tests, @programs) = ('');

# What the program that has ended took, and each of its tests.
sub note {
    my ($sorted) = @_;
    return unless defined $began;
    push @programs, [time - $began, $program];
    # A runner of its own runs them one after the other, in an order of its own.
    my $at_once = $sorted ? $threads : 1;
    my @waiting = map { $$_[0] } @ended;
    @waiting = sort @waiting if $sorted;
    my %since = map { $_ => $began } splice @waiting, 0, $at_once;
    for (@ended) {
        my ($name, $end) = @$_;
        push @tests, [$end - ($since{$name} // $end), "$program $name"];
        $since{shift @waiting} = $end if @waiting;
    }
    ($began, @ended) = ();
}

sub longest {
    my ($count, @all) = @_;
    @all = sort { $$b[0] <=> $$a[0] } @all;
    return map { sprintf "%7.1f s  %s\n", @$_ } splice @all, 0, $count;
}

$| = 1;
while (<STDIN>) {
    print;
    if (/^ +Running (\S+ \S+)/) { note(0); $program = $1 }
    elsif (/^running \d+ tests?$/) { $began = time }
    elsif (/^test result: /) { note(1) }
    elsif (/\btest (\S+)(?: - .*)? \.\.\. (?:ok|FAILED|ignored)/) { push @ended, [$1, time] if defined $began }
}
note(0);
open my $file, '>>', $ARGV[0] or die "$ARGV[0]: $!";
print $file "$ARGV[1], slowest tests:\n", longest(8, @tests), "$ARGV[1], slowest programs:\n", longest(8, @programs);
