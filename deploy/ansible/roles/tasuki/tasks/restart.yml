---
- name: Restart {{ tasuki_next.name }}
  run_once: true
  vars:
    tasuki_peers: "{{ tasuki_members | map(attribute='host') | reject('==', tasuki_next.host) | list }}"
    tasuki_online: "{{ tasuki_before.status.groups | selectattr('state', '==', 'online') | map(attribute='name') | list }}"
  block:
    - name: Require another server to watch the restart of {{ tasuki_next.name }}
      ansible.builtin.assert:
        quiet: true
        that: tasuki_peers | length > 0
        fail_msg: >-
          A rolling upgrade needs another server in the play. Include one, or set tasuki_restart to never and
          restart {{ tasuki_next.name }} by hand.

    - name: Read the options of a shutdown on {{ tasuki_next.name }}
      ansible.builtin.command:
        argv: [tasuki, server, shutdown, --help]
      delegate_to: "{{ tasuki_next.host }}"
      when: not tasuki_next.witness
      register: tasuki_shutdown_help
      changed_when: false

    - name: Wait until the cluster can do without {{ tasuki_next.name }}
      tasuki_wait:
        timeout: "{{ tasuki_timeout }}"
        can_lose: "{{ tasuki_next.name }}"
        may_stop: "{{ tasuki_restart_may_stop }}"
      delegate_to: "{{ tasuki_peers | first }}"
      register: tasuki_before

    # The wait has checked the quorum and every group. The node's own check knows nothing of tasuki_restart_may_stop,
    # and older versions have neither that check nor the flag.
    - name: Move the groups away and stop {{ tasuki_next.name }}
      ansible.builtin.command:
        argv: >-
          {{ ['tasuki', 'server', 'shutdown', tasuki_next.name, '--timeout', tasuki_timeout ~ 's']
             + ['--force'] | select('in', tasuki_shutdown_help.stdout) | list }}
      delegate_to: "{{ tasuki_next.host }}"
      when: not tasuki_next.witness
      changed_when: true

    # If they do not start elsewhere, the server must still come back to run them. Instances, such as db#2, may
    # be bound to it.
    - name: Wait until the groups run without {{ tasuki_next.name }}
      tasuki_wait:
        timeout: "{{ tasuki_timeout }}"
        online: "{{ tasuki_online | reject('search', '#') | difference(tasuki_restart_may_stop) }}"
      delegate_to: "{{ tasuki_peers | first }}"
      when: not tasuki_next.witness
      register: tasuki_moved
      ignore_errors: true

    - name: Start the installed version on {{ tasuki_next.name }}
      ansible.builtin.systemd:
        name: "{{ 'tasuki-witness' if tasuki_next.witness else 'tasuki' }}"
        state: restarted
      delegate_to: "{{ tasuki_next.host }}"

    - name: End the upgrade if a group did not run without {{ tasuki_next.name }}
      ansible.builtin.fail:
        msg: "{{ tasuki_next.name }} was started again, and no further member is restarted. {{ tasuki_moved.msg }}"
      when: tasuki_moved is failed

    - name: Wait for the return of {{ tasuki_next.name }}
      tasuki_wait:
        timeout: "{{ tasuki_timeout }}"
        up: ["{{ tasuki_next.name }}"]
        online: "{{ tasuki_online }}"
      delegate_to: "{{ tasuki_peers | first }}"
