# Prometheus alert rules for Tasuki; see observe/metrics.md in the documentation.
# Every server reports the whole cluster, so the rules aggregate over `server`.
groups:
  - name: tasuki
    rules:
      - alert: TasukiNoQuorum
        expr: max by (cluster) (tasuki_quorate) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.cluster }} has no quorum: groups that need a lease are stopped or frozen"

      # This and the next follow from a lost quorum, which is one alert.
      - alert: TasukiNoLeader
        expr: max by (cluster) (tasuki_raft_has_leader) == 0 unless max by (cluster) (tasuki_quorate) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.cluster }} has no leader"

      # The second part covers a service whose verdict is unknown. A resource's instances count as one.
      - alert: TasukiGroupDown
        expr: |
          max by (cluster, group) (
            label_replace(tasuki_service_state{state="down"}, "group", "$1", "service", "(.*)")
            and on (cluster, server) tasuki_quorate == 1
          ) == 1
          or max by (cluster, group) (label_replace(
            max by (cluster, name) (label_replace(
              tasuki_group_wanted unless on (cluster, server) tasuki_quorate == 0, "name", "$1", "group", "([^#]*).*"
            )) == 1
            unless max by (cluster, name) (
              label_replace(tasuki_group_state{state="online"}, "name", "$1", "group", "([^#]*).*")
            ) == 1,
            "group", "$1", "name", "(.*)"
          ))
          unless on (cluster) max by (cluster) (tasuki_quorate) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.group }} should run, but is not known to serve on any server"

      # TasukiNoRedundancy stands for all services.
      - alert: TasukiServiceDegraded
        expr: |
          max by (cluster, service) (
            tasuki_service_state{state="degraded"} and on (cluster, server) tasuki_losses_survived > 0
          ) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.service }} serves, but is degraded; `tasuki check` says why"

      # Servers are scraped at different times, so for one scrape interval every move looks like this.
      - alert: TasukiGroupOnTwoServers
        expr: count by (cluster, group) (max by (cluster, group, on) (tasuki_group_state{state="online"}) == 1) > 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.group }} is reported online on more than one server"

      - alert: TasukiStray
        expr: max by (cluster, group) (tasuki_group_strays) > 0
        labels: {severity: critical}
        annotations:
          summary: "A resource of {{ $labels.group }} runs on a server that does not own it"

      # A server without quorum cannot tell which side is cut off.
      - alert: TasukiServerLost
        expr: |
          max by (cluster, member) (
            tasuki_server_state{state=~"down|unreachable"} and on (cluster, server) tasuki_quorate == 1
          ) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.member }} is down or unreachable"

      # After a tie-break the survivor is the only voter, so this counts the members.
      - alert: TasukiNoRedundancy
        expr: |
          max by (cluster) (tasuki_losses_survived) == 0
          and count by (cluster) (count by (cluster, member) (tasuki_server_state)) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }} cannot lose another voter"

      - alert: TasukiGroupFlapping
        expr: |
          max by (cluster, group) (
            sum by (cluster, group, server) (round(increase(tasuki_group_moves_total{cause!="operator"}[1h])))
          ) > 2
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.group }} has moved by itself more than twice in an hour"

      - alert: TasukiLeaderFlapping
        expr: max by (cluster) (round(increase(tasuki_raft_leader_changes_total[10m]))) > 2
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }} has elected more than two leaders in ten minutes"

      # A peer that is silent on all paths is TasukiServerLost.
      - alert: TasukiPathDown
        expr: tasuki_path_up == 0 and on (cluster, server, peer) tasuki_path_up == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.server }} does not hear {{ $labels.peer }} on {{ $labels.path }}"

      - alert: TasukiMirrorOutOfSync
        expr: |
          max by (cluster, volume, peer) (tasuki_mirror_link_state{state="connected"}) == 0
          unless max by (cluster, volume, peer) (deriv(tasuki_mirror_outofsync_bytes[5m])) < 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The replica of {{ $labels.volume }} on {{ $labels.peer }} is out of sync and not catching up"

      - alert: TasukiMirrorDiverged
        expr: max by (cluster, volume) (tasuki_mirror_link_state{state="diverged"}) == 1
        labels: {severity: critical}
        annotations:
          summary: "Split brain: the replicas of {{ $labels.volume }} have diverged"

      # One restart is no trend, however few are allowed.
      - alert: TasukiRecoveryNearlyUsedUp
        expr: max by (cluster, resource, on) (tasuki_failures > 1 and tasuki_failures >= tasuki_failure_threshold - 1)
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.resource }} has at most one recovery attempt of a kind left on {{ $labels.on }}"

      - alert: TasukiStalls
        expr: |
          histogram_quantile(0.99, sum by (cluster, server, le) (rate(tasuki_stall_seconds_bucket[5m])))
          > max by (cluster, server) (tasuki_detect_seconds) / 2
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.server }} stalls for more than half of `detect`"

      - alert: TasukiHeartbeatsLate
        expr: |
          histogram_quantile(0.99, sum by (cluster, server, peer, path, le) (rate(tasuki_beat_delay_seconds_bucket[5m])))
          > on (cluster, server) group_left max by (cluster, server) (tasuki_detect_seconds) / 2
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Heartbeats from {{ $labels.peer }} to {{ $labels.server }} are late by more than half of `detect`"

      - alert: TasukiLogSyncSlow
        expr: histogram_quantile(0.99, sum by (cluster, server, le) (rate(tasuki_log_sync_seconds_bucket[5m]))) > 0.5
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The registry's disk on {{ $labels.server }} takes more than 0.5 s to sync"

      - alert: TasukiLogSyncVerySlow
        expr: histogram_quantile(0.99, sum by (cluster, server, le) (rate(tasuki_log_sync_seconds_bucket[5m]))) > 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The registry's disk on {{ $labels.server }} takes more than 1 s to sync"

      # Falling means by 0.1 ms a second, which is more than the noise of the measurement.
      - alert: TasukiClockOffset
        expr: |
          (tasuki_clock_offset_seconds > 0.05 unless deriv(tasuki_clock_offset_seconds[5m]) < -0.0001)
          or (tasuki_clock_offset_seconds < -0.05 unless deriv(tasuki_clock_offset_seconds[5m]) > 0.0001)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The clocks of {{ $labels.server }} and {{ $labels.peer }} differ by more than 50 ms"

      - alert: TasukiSuspensionOverdue
        expr: max by (cluster, kind, name) (tasuki_suspended_until_timestamp_seconds > 0) < time() - 60
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.kind }} {{ $labels.name }} is still suspended after its end"

      - alert: TasukiCertificateExpiring
        expr: tasuki_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.server }} expires within 14 days"

      - alert: TasukiNotScraped
        expr: up{job=~".*tasuki.*"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer scrapes"

      # All other rules fall silent then.
      - alert: TasukiClusterNotScraped
        expr: max by (job) (up{job=~".*tasuki.*"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No server of the job {{ $labels.job }} answers scrapes"
