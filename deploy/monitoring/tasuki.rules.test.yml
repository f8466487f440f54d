# promtool test rules tasuki.rules.test.yml
rule_files: [tasuki.rules.yml]
evaluation_interval: 1m

tests:
  - name: an isolated server is no loss of quorum, but the last one is
    interval: 1m
    input_series:
      - {series: 'tasuki_quorate{cluster="shop",server="kiki"}', values: 0x9}
      - {series: 'tasuki_quorate{cluster="shop",server="lala"}', values: 1x4 0x4}
      - {series: 'tasuki_raft_has_leader{cluster="shop",server="kiki"}', values: 0x9}
      - {series: 'tasuki_raft_has_leader{cluster="shop",server="lala"}', values: 1x4 0x4}
      - {series: 'tasuki_group_wanted{cluster="shop",server="lala",group="db"}', values: 0x4 1x4}
    alert_rule_test:
      - {eval_time: 5m, alertname: TasukiNoQuorum}
      - eval_time: 6m
        alertname: TasukiNoQuorum
        exp_alerts:
          - exp_labels: {severity: critical, cluster: shop}
            exp_annotations: {summary: "shop has no quorum: groups that need a lease are stopped or frozen"}
      - {eval_time: 6m, alertname: TasukiNoLeader}
      - {eval_time: 6m, alertname: TasukiGroupDown}

  - name: a lease outlasts the leader
    interval: 1m
    input_series:
      - {series: 'tasuki_quorate{cluster="shop",server="lala"}', values: 1x9}
      - {series: 'tasuki_raft_has_leader{cluster="shop",server="lala"}', values: 1x4 0x4}
    alert_rule_test:
      - {eval_time: 5m, alertname: TasukiNoLeader}
      - eval_time: 6m
        alertname: TasukiNoLeader
        exp_alerts:
          - exp_labels: {severity: critical, cluster: shop}
            exp_annotations: {summary: "shop has no leader"}

  - name: only the side with the quorum says who is lost
    interval: 1m
    input_series:
      - {series: 'tasuki_quorate{cluster="shop",server="kiki"}', values: 0x9}
      - {series: 'tasuki_quorate{cluster="shop",server="lala"}', values: 1x9}
      - {series: 'tasuki_server_state{cluster="shop",server="kiki",member="lala",state="unreachable"}', values: 1x9}
      - {series: 'tasuki_server_state{cluster="shop",server="lala",member="kiki",state="unreachable"}', values: 1 0x8}
      - {series: 'tasuki_server_state{cluster="shop",server="lala",member="kiki",state="down"}', values: 0 1x8}
    alert_rule_test:
      - {eval_time: 1m, alertname: TasukiServerLost}
      - eval_time: 2m
        alertname: TasukiServerLost
        exp_alerts:
          - exp_labels: {severity: warning, cluster: shop, member: kiki}
            exp_annotations: {summary: "kiki is down or unreachable"}

  - name: a stopped group is not down
    interval: 1m
    input_series:
      - {series: 'tasuki_group_wanted{cluster="shop",server="kiki",group="db"}', values: 1x9}
      - {series: 'tasuki_group_wanted{cluster="shop",server="kiki",group="old"}', values: 0x9}
      - {series: 'tasuki_group_state{cluster="shop",server="kiki",group="db",on="kiki",state="online"}', values: 1x2 0x6}
    alert_rule_test:
      - {eval_time: 3m, alertname: TasukiGroupDown}
      - eval_time: 4m
        alertname: TasukiGroupDown
        exp_alerts:
          - exp_labels: {severity: critical, cluster: shop, group: db}
            exp_annotations: {summary: "db should run, but is not known to serve on any server"}

  - name: a missing instance only degrades, a failed check is down, and an isolated server is not believed
    interval: 1m
    input_series:
      - {series: 'tasuki_quorate{cluster="shop",server="kiki"}', values: 0x9}
      - {series: 'tasuki_quorate{cluster="shop",server="lala"}', values: 1x9}
      - {series: 'tasuki_losses_survived{cluster="shop",server="lala"}', values: 1x9}
      - {series: 'tasuki_group_wanted{cluster="shop",server="lala",group="proxy#1"}', values: 1x9}
      - {series: 'tasuki_group_wanted{cluster="shop",server="lala",group="proxy#2"}', values: 1x9}
      - {series: 'tasuki_group_state{cluster="shop",server="lala",group="proxy#1",on="",state="online"}', values: 0x9}
      - {series: 'tasuki_group_state{cluster="shop",server="lala",group="proxy#2",on="lala",state="online"}', values: 1x9}
      - {series: 'tasuki_service_state{cluster="shop",server="kiki",service="web",state="down"}', values: 1x9}
      - {series: 'tasuki_service_state{cluster="shop",server="lala",service="web",state="degraded"}', values: 1x5 0x3}
      - {series: 'tasuki_service_state{cluster="shop",server="lala",service="web",state="down"}', values: 0x5 1x3}
    alert_rule_test:
      - {eval_time: 5m, alertname: TasukiGroupDown}
      - eval_time: 5m
        alertname: TasukiServiceDegraded
        exp_alerts:
          - exp_labels: {severity: warning, cluster: shop, service: web}
            exp_annotations: {summary: "web serves, but is degraded; `tasuki check` says why"}
      - eval_time: 7m
        alertname: TasukiGroupDown
        exp_alerts:
          - exp_labels: {severity: critical, cluster: shop, group: web}
            exp_annotations: {summary: "web should run, but is not known to serve on any server"}

  - name: an isolated server does not know of a stop
    interval: 1m
    input_series:
      - {series: 'tasuki_quorate{cluster="shop",server="kiki"}', values: 0x9}
      - {series: 'tasuki_quorate{cluster="shop",server="lala"}', values: 1x9}
      - {series: 'tasuki_group_wanted{cluster="shop",server="kiki",group="db"}', values: 1x9}
      - {series: 'tasuki_group_wanted{cluster="shop",server="lala",group="db"}', values: 0x9}
    alert_rule_test:
      - {eval_time: 5m, alertname: TasukiGroupDown}

  - name: a move between two scrapes is not two owners
    interval: 1m
    input_series:
      - {series: 'tasuki_group_state{cluster="shop",server="kiki",group="db",on="kiki",state="online"}', values: 1 0 0 1 1}
      - {series: 'tasuki_group_state{cluster="shop",server="lala",group="db",on="lala",state="online"}', values: 1x4}
      - {series: 'tasuki_group_strays{cluster="shop",server="kiki",group="db"}', values: 0 1}
    alert_rule_test:
      - {eval_time: 1m, alertname: TasukiGroupOnTwoServers}
      - eval_time: 4m
        alertname: TasukiGroupOnTwoServers
        exp_alerts:
          - exp_labels: {severity: critical, cluster: shop, group: db}
            exp_annotations: {summary: "db is reported online on more than one server"}
      - {eval_time: 0m, alertname: TasukiStray}
      - eval_time: 1m
        alertname: TasukiStray
        exp_alerts:
          - exp_labels: {severity: critical, cluster: shop, group: db}
            exp_annotations: {summary: "A resource of db runs on a server that does not own it"}

  - name: a single server has no redundancy to lose, but the survivor of a tie-break has lost it
    interval: 1m
    input_series:
      - {series: 'tasuki_losses_survived{cluster="shop",server="kiki"}', values: 0x19}
      - {series: 'tasuki_votes{cluster="shop",server="kiki",type="configured"}', values: 1x19}
      - {series: 'tasuki_server_state{cluster="shop",server="kiki",member="kiki",state="up"}', values: 1x19}
      - {series: 'tasuki_server_state{cluster="shop",server="kiki",member="kiki",state="down"}', values: 0x19}
      - {series: 'tasuki_server_state{cluster="shop",server="kiki",member="lala",state="down"}', values: _x10 1x9}
    alert_rule_test:
      - {eval_time: 14m, alertname: TasukiNoRedundancy}
      - eval_time: 15m
        alertname: TasukiNoRedundancy
        exp_alerts:
          - exp_labels: {severity: warning, cluster: shop}
            exp_annotations: {summary: "shop cannot lose another voter"}

  - name: an operator's moves are not flapping
    interval: 1m
    input_series:
      - {series: 'tasuki_group_moves_total{cluster="shop",server="kiki",group="db",cause="operator"}', values: 0+1x70}
      - {series: 'tasuki_group_moves_total{cluster="shop",server="kiki",group="db",cause="monitor"}', values: 0x40 2x20 3x9}
      - {series: 'tasuki_group_moves_total{cluster="shop",server="lala",group="db",cause="monitor"}', values: 0x40 2x20 3x9}
      - {series: 'tasuki_raft_leader_changes_total{cluster="shop",server="kiki"}', values: 0x10 2x3 3x5}
    alert_rule_test:
      - {eval_time: 61m, alertname: TasukiGroupFlapping}
      - eval_time: 62m
        alertname: TasukiGroupFlapping
        exp_alerts:
          - exp_labels: {severity: warning, cluster: shop, group: db}
            exp_annotations: {summary: "db has moved by itself more than twice in an hour"}
      - {eval_time: 14m, alertname: TasukiLeaderFlapping}
      - eval_time: 15m
        alertname: TasukiLeaderFlapping
        exp_alerts:
          - exp_labels: {severity: warning, cluster: shop}
            exp_annotations: {summary: "shop has elected more than two leaders in ten minutes"}

  - name: a lost server is not a lost path
    interval: 1m
    input_series:
      - {series: 'tasuki_path_up{cluster="shop",server="kiki",peer="lala",path="public"}', values: 1x5}
      - {series: 'tasuki_path_up{cluster="shop",server="kiki",peer="lala",path="inter"}', values: 0x5}
      - {series: 'tasuki_path_up{cluster="shop",server="kiki",peer="mimi",path="inter"}', values: 0x5}
    alert_rule_test:
      - {eval_time: 1m, alertname: TasukiPathDown}
      - eval_time: 2m
        alertname: TasukiPathDown
        exp_alerts:
          - exp_labels: {severity: warning, cluster: shop, server: kiki, peer: lala, path: inter}
            exp_annotations: {summary: "kiki does not hear lala on inter"}

  - name: a resync that makes progress is fine
    interval: 1m
    input_series:
      - {series: 'tasuki_mirror_link_state{cluster="shop",server="kiki",volume="data",peer="lala",state="connected"}', values: 0x40}
      - {series: 'tasuki_mirror_outofsync_bytes{cluster="shop",server="kiki",volume="data",peer="lala"}', values: 9000-100x15 7500x24}
      - {series: 'tasuki_mirror_link_state{cluster="shop",server="kiki",volume="data",peer="lala",state="diverged"}', values: 0 1}
    alert_rule_test:
      - {eval_time: 25m, alertname: TasukiMirrorOutOfSync}
      - eval_time: 31m
        alertname: TasukiMirrorOutOfSync
        exp_alerts:
          - exp_labels: {severity: warning, cluster: shop, volume: data, peer: lala}
            exp_annotations: {summary: "The replica of data on lala is out of sync and not catching up"}
      - {eval_time: 0m, alertname: TasukiMirrorDiverged}
      - eval_time: 1m
        alertname: TasukiMirrorDiverged
        exp_alerts:
          - exp_labels: {severity: critical, cluster: shop, volume: data}
            exp_annotations: {summary: "Split brain: the replicas of data have diverged"}

  - name: the first attempt raises nothing, however few are allowed
    interval: 1m
    input_series:
      - {series: 'tasuki_failures{cluster="shop",server="kiki",resource="app",on="kiki",counter="retries"}', values: 0 1 2}
      - {series: 'tasuki_failure_threshold{cluster="shop",server="kiki",resource="app",on="kiki",counter="retries"}', values: 3x2}
      - {series: 'tasuki_failures{cluster="shop",server="kiki",resource="app",on="kiki",counter="failovers"}', values: 0 1 1}
      - {series: 'tasuki_failure_threshold{cluster="shop",server="kiki",resource="app",on="kiki",counter="failovers"}', values: 1x2}
    alert_rule_test:
      - {eval_time: 1m, alertname: TasukiRecoveryNearlyUsedUp}
      - eval_time: 2m
        alertname: TasukiRecoveryNearlyUsedUp
        exp_alerts:
          - exp_labels: {severity: warning, cluster: shop, resource: app, "on": kiki}
            exp_annotations: {summary: "app has at most one recovery attempt of a kind left on kiki"}

  - name: delays count against detect
    interval: 1m
    input_series:
      - {series: 'tasuki_detect_seconds{cluster="shop",server="kiki"}', values: 3x14 1x25}
      - {series: 'tasuki_stall_seconds_bucket{cluster="shop",server="kiki",le="0.5"}', values: 0+90x40}
      - {series: 'tasuki_stall_seconds_bucket{cluster="shop",server="kiki",le="1.0"}', values: 0+100x40}
      - {series: 'tasuki_stall_seconds_bucket{cluster="shop",server="kiki",le="+Inf"}', values: 0+100x40}
      - {series: 'tasuki_beat_delay_seconds_bucket{cluster="shop",server="kiki",le="0.5",peer="lala",path="inter"}', values: 0+90x40}
      - {series: 'tasuki_beat_delay_seconds_bucket{cluster="shop",server="kiki",le="1.0",peer="lala",path="inter"}', values: 0+100x40}
      - {series: 'tasuki_beat_delay_seconds_bucket{cluster="shop",server="kiki",le="+Inf",peer="lala",path="inter"}', values: 0+100x40}
    alert_rule_test:
      - {eval_time: 24m, alertname: TasukiStalls}
      - eval_time: 25m
        alertname: TasukiStalls
        exp_alerts:
          - exp_labels: {severity: warning, cluster: shop, server: kiki}
            exp_annotations: {summary: "kiki stalls for more than half of `detect`"}
      - {eval_time: 24m, alertname: TasukiHeartbeatsLate}
      - eval_time: 25m
        alertname: TasukiHeartbeatsLate
        exp_alerts:
          - exp_labels: {severity: warning, cluster: shop, server: kiki, peer: lala, path: inter}
            exp_annotations: {summary: "Heartbeats from lala to kiki are late by more than half of `detect`"}

  - name: a slow disk
    interval: 1m
    input_series:
      - {series: 'tasuki_log_sync_seconds_bucket{cluster="shop",server="kiki",le="0.5"}', values: 0+90x40}
      - {series: 'tasuki_log_sync_seconds_bucket{cluster="shop",server="kiki",le="1.0"}', values: 0+100x40}
      - {series: 'tasuki_log_sync_seconds_bucket{cluster="shop",server="kiki",le="+Inf"}', values: 0+100x40}
    alert_rule_test:
      - {eval_time: 2m, alertname: TasukiLogSyncSlow}
      - eval_time: 3m
        alertname: TasukiLogSyncSlow
        exp_alerts:
          - exp_labels: {severity: warning, cluster: shop, server: kiki}
            exp_annotations: {summary: "The registry's disk on kiki takes more than 0.5 s to sync"}
      - {eval_time: 3m, alertname: TasukiLogSyncVerySlow}

  - name: a very slow disk
    interval: 1m
    input_series:
      - {series: 'tasuki_log_sync_seconds_bucket{cluster="shop",server="kiki",le="1.0"}', values: 0+90x40}
      - {series: 'tasuki_log_sync_seconds_bucket{cluster="shop",server="kiki",le="2.5"}', values: 0+100x40}
      - {series: 'tasuki_log_sync_seconds_bucket{cluster="shop",server="kiki",le="+Inf"}', values: 0+100x40}
    alert_rule_test:
      - eval_time: 3m
        alertname: TasukiLogSyncVerySlow
        exp_alerts:
          - exp_labels: {severity: critical, cluster: shop, server: kiki}
            exp_annotations: {summary: "The registry's disk on kiki takes more than 1 s to sync"}

  - name: a clock that is being slewed is fine
    interval: 1m
    input_series:
      - {series: 'tasuki_clock_offset_seconds{cluster="shop",server="kiki",peer="lala"}', values: -0.2+0x15}
      - {series: 'tasuki_clock_offset_seconds{cluster="shop",server="kiki",peer="mimi"}', values: 1-0.03x15}
      - {series: 'tasuki_clock_offset_seconds{cluster="shop",server="kiki",peer="ruru"}', values: -1+0.03x15}
    alert_rule_test:
      - {eval_time: 9m, alertname: TasukiClockOffset}
      - eval_time: 12m
        alertname: TasukiClockOffset
        exp_alerts:
          - exp_labels: {severity: warning, cluster: shop, server: kiki, peer: lala}
            exp_annotations: {summary: "The clocks of kiki and lala differ by more than 50 ms"}

  - name: deadlines
    interval: 1m
    input_series:
      - {series: 'tasuki_suspended_until_timestamp_seconds{cluster="shop",server="kiki",kind="monitor",name="ping"}', values: 120x9}
      - {series: 'tasuki_suspended_until_timestamp_seconds{cluster="shop",server="kiki",kind="server",name="lala"}', values: 0x9}
      - {series: 'tasuki_certificate_expiry_timestamp_seconds{cluster="shop",server="kiki"}', values: 1209780x9}
    alert_rule_test:
      - {eval_time: 3m, alertname: TasukiSuspensionOverdue}
      - eval_time: 4m
        alertname: TasukiSuspensionOverdue
        exp_alerts:
          - exp_labels: {severity: warning, cluster: shop, kind: monitor, name: ping}
            exp_annotations: {summary: "The monitor ping is still suspended after its end"}
      - {eval_time: 3m, alertname: TasukiCertificateExpiring}
      - eval_time: 4m
        alertname: TasukiCertificateExpiring
        exp_alerts:
          - exp_labels: {severity: warning, cluster: shop, server: kiki}
            exp_annotations: {summary: "The certificate of kiki expires within 14 days"}

  - name: servers that do not answer
    interval: 1m
    input_series:
      - {series: 'up{job="tasuki",instance="kiki"}', values: 0x9}
      - {series: 'up{job="tasuki",instance="lala"}', values: 1x4 0x4}
      - {series: 'up{job="node",instance="kiki"}', values: 0x9}
    alert_rule_test:
      - {eval_time: 1m, alertname: TasukiNotScraped}
      - eval_time: 2m
        alertname: TasukiNotScraped
        exp_alerts:
          - exp_labels: {severity: warning, job: tasuki, instance: kiki}
            exp_annotations: {summary: "kiki does not answer scrapes"}
      - {eval_time: 5m, alertname: TasukiClusterNotScraped}
      - eval_time: 6m
        alertname: TasukiClusterNotScraped
        exp_alerts:
          - exp_labels: {severity: critical, job: tasuki}
            exp_annotations: {summary: "No server of the job tasuki answers scrapes"}
