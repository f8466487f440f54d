---
- name: Wait for the servers' nodes
  tasuki_wait:
    timeout: "{{ tasuki_timeout }}"
    quorum: false
  when: tasuki_started is not skipped
  register: tasuki_node

- name: Require that the members belong to this cluster
  ansible.builtin.assert:
    quiet: true
    that:
      - tasuki_node.status.seen_from == tasuki_name
      - tasuki_node.status.cluster == tasuki_configured.cluster
      - tasuki_node.status.lineage == hostvars[tasuki_contact.host].tasuki_node.status.lineage
    fail_msg: >-
      This host is server {{ tasuki_node.status.seen_from }} of cluster {{ tasuki_node.status.cluster }}
      ({{ tasuki_node.status.lineage }}), and not {{ tasuki_name }} of the cluster {{ tasuki_configured.cluster }}
      on {{ tasuki_contact.name }}. Correct the inventory; each cluster needs its own play.
  when: tasuki_node is not skipped

- name: List the witness's clusters
  ansible.builtin.command:
    argv: [tasuki, --json, witness, list]
  when: tasuki_host.witness
  register: tasuki_witnessed
  check_mode: false
  changed_when: false

- name: Note whether the host has joined
  ansible.builtin.set_fact:
    tasuki_joined: >-
      {{ hostvars[tasuki_contact.host].tasuki_node.status.lineage
         in (tasuki_witnessed.stdout | from_json).clusters | map(attribute='lineage')
         if tasuki_host.witness else tasuki_node is not skipped }}

- name: Start the witnesses that are members
  ansible.builtin.systemd:
    name: tasuki-witness
    state: started
    enabled: true
  when: tasuki_host.witness and tasuki_joined

- name: Wait for quorum
  tasuki_wait:
    timeout: "{{ tasuki_timeout }}"
  delegate_to: "{{ tasuki_contact.host }}"
  run_once: true
  register: tasuki_cluster

# Before the push, because the configuration may need the new version.
- name: Upgrade
  ansible.builtin.include_tasks: upgrade.yml
  when: tasuki_restart != 'never' and tasuki_members | length > 0

- name: Push the configuration
  ansible.builtin.command:
    argv: >-
      {{ ['tasuki', '--json', 'config', 'push', tasuki_file]
         + (['--yes'] if tasuki_push_may_stop | bool else ['--no-stop'])
         + (['--dry-run'] if ansible_check_mode else []) }}
  delegate_to: "{{ tasuki_contact.host }}"
  run_once: true
  register: tasuki_push
  check_mode: false
  changed_when: tasuki_push.rc == 0 and (tasuki_push.stdout | from_json).changed

- name: Show what a push would change
  ansible.builtin.debug:
    msg: "{{ (tasuki_push.stdout | from_json).diff.splitlines() }}"
  run_once: true
  when: ansible_check_mode and tasuki_push is changed

- name: Join
  ansible.builtin.include_tasks: join.yml
  when: not tasuki_joined and not ansible_check_mode

- name: Wait until all hosts are up
  tasuki_wait:
    timeout: "{{ tasuki_timeout }}"
    up: "{{ tasuki_hosts | map(attribute='name') | list }}"
  delegate_to: "{{ tasuki_contact.host }}"
  run_once: true
  when: not ansible_check_mode
