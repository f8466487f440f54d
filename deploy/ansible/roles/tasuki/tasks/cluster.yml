---
- name: Survey the hosts
  ansible.builtin.import_tasks: survey.yml

- name: Open the firewall
  ansible.builtin.include_tasks: firewalld.yml
  loop: "{{ tasuki_firewalld_zones }}"
  loop_control:
    loop_var: tasuki_zone

- name: Found the cluster
  ansible.builtin.command:
    argv: [tasuki, cluster, init, --config, "{{ tasuki_file }}", --server, "{{ tasuki_name }}"]
  when: tasuki_members | length == 0 and inventory_hostname == tasuki_contact.host
  changed_when: true

- name: Start the servers that are members
  ansible.builtin.systemd:
    name: tasuki
    state: started
    enabled: true
  when: tasuki_host.member or inventory_hostname == tasuki_contact.host
  register: tasuki_started

# A check cannot ask a node that it has not started.
- name: Upgrade, configure and complete the cluster
  ansible.builtin.include_tasks: running.yml
  when: >-
    not ansible_check_mode
    or tasuki_members | length > 0
    and tasuki_members | map(attribute='host') | map('extract', hostvars, 'tasuki_started') | select('changed') | list == []

- name: Remove the file of the dry run
  ansible.builtin.file:
    path: "{{ tasuki_file }}"
    state: absent
  when: ansible_check_mode
  check_mode: false
  changed_when: false
