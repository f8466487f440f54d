---
- name: Look for the server's identity
  ansible.builtin.stat:
    path: /var/lib/tasuki/identity/identity.json
    get_checksum: false
    get_mime: false
  register: tasuki_identity

- name: Describe the host
  ansible.builtin.set_fact:
    tasuki_host:
      host: "{{ inventory_hostname }}"
      name: "{{ tasuki_name }}"
      witness: "{{ tasuki_witness | bool }}"
      member: "{{ tasuki_identity.stat.exists and not tasuki_witness | bool }}"

- name: Require a server
  ansible.builtin.assert:
    quiet: true
    that: tasuki_servers | length > 0
    fail_msg: The play has only witnesses. Include a server of their cluster.
  run_once: true

- name: Write the configuration file
  ansible.builtin.copy:
    # Without the line of `tasuki config show`, which a push would rewrite and the next one would find outdated.
    content: "{{ tasuki_config | regex_replace('(?m)^# Revision [0-9]+ of .*\n', '') }}"
    dest: "{{ tasuki_file }}"
    mode: "0600"
    validate: tasuki config check --no-scripts %s
  when: not tasuki_host.witness
  register: tasuki_written
  check_mode: false
  changed_when: tasuki_written.changed and not ansible_check_mode
  # It may hold passwords.
  diff: false

- name: Read the names in the configuration
  ansible.builtin.command:
    argv: [tasuki, --json, config, check, --no-scripts, "{{ tasuki_file }}"]
  when: inventory_hostname == tasuki_contact.host
  register: tasuki_check
  check_mode: false
  changed_when: false

- name: Require that the configuration names the host
  ansible.builtin.assert:
    quiet: true
    that: tasuki_name in tasuki_configured.servers
    fail_msg: The configuration has no server or witness {{ tasuki_name }}. Add it there, or set tasuki_name.

# A second cluster with the same configuration would run every service twice.
- name: Require a member, or proof that there is none
  ansible.builtin.assert:
    quiet: true
    that: tasuki_members | length > 0 or tasuki_absent | length == 0
    fail_msg: >-
      No server in the play is a member of a cluster, but one may exist on {{ tasuki_absent | join(', ') }}.
      Include a member, or every machine of the configuration to found the cluster.
  vars:
    tasuki_absent: "{{ tasuki_configured.servers | difference(tasuki_hosts | map(attribute='name')) }}"
  run_once: true
