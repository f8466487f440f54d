---
# Only the operator can know that the former machine is gone for good.
- name: Require that the name is free
  ansible.builtin.assert:
    quiet: true
    that: >-
      tasuki_name in tasuki_replace.split(',')
      or tasuki_cluster.status.servers | selectattr('name', '==', tasuki_name) | rejectattr('state', '==', 'not_joined')
      | list == []
    fail_msg: >-
      {{ tasuki_name }} has joined before, but this host has none of its data. If it replaces that machine, run the play
      again with -e tasuki_replace={{ tasuki_name }}.

# The tasks that see the token log nothing, so a third reports their errors.
- name: Create a join token
  ansible.builtin.command:
    argv: [tasuki, --json, cluster, token, --server, "{{ tasuki_name }}", --expires, 10m]
  delegate_to: "{{ tasuki_contact.host }}"
  register: tasuki_token
  changed_when: tasuki_token.rc == 0
  failed_when: false
  no_log: true

- name: Join the cluster
  ansible.builtin.command:
    # On standard input, because every user can read a command line.
    argv: >-
      {{ ['sh', '-c', 'read -r TASUKI_TOKEN; export TASUKI_TOKEN; exec "$@"', 'sh', 'tasuki']
         + (['witness', 'join', '--name'] if tasuki_host.witness else ['cluster', 'join', '--server'])
         + [tasuki_name] + (tasuki_token.stdout | from_json).join_at }}
    stdin: "{{ (tasuki_token.stdout | from_json).token }}"
  when: tasuki_token.rc == 0
  register: tasuki_join
  changed_when: tasuki_join.rc == 0
  failed_when: false
  no_log: true

- name: Report a refusal
  ansible.builtin.fail:
    msg: "{{ tasuki_token.stderr if tasuki_token.rc != 0 else tasuki_join.stderr }}"
  when: tasuki_token.rc != 0 or tasuki_join.rc != 0

- name: Start the new member
  ansible.builtin.systemd:
    name: "{{ tasuki_unit }}"
    state: started
    enabled: true
