---
# The running program decides, not this run's changes, so the next run finishes an interrupted upgrade.
- name: Find the program that runs
  ansible.builtin.shell: readlink "/proc/$(systemctl show --property MainPID --value {{ tasuki_unit }})/exe" || true
  register: tasuki_running
  check_mode: false
  changed_when: false

- name: Decide whether to restart the host
  ansible.builtin.set_fact:
    tasuki_turn:
      host: "{{ inventory_hostname }}"
      name: "{{ tasuki_name }}"
      witness: "{{ tasuki_host.witness }}"
      due: >-
        {{ tasuki_joined and (tasuki_restart == 'always' or tasuki_running.stdout.endswith(' (deleted)')
           or ansible_check_mode and tasuki_copied is changed) }}
      groups: "{{ tasuki_cluster.status.groups | selectattr('server', '==', tasuki_name) | list | length }}"

- name: Order the restarts, idle servers first and witnesses last
  ansible.builtin.set_fact:
    tasuki_turns: >-
      {{ ansible_play_batch | map('extract', hostvars, 'tasuki_turn') | selectattr('due')
         | sort(attribute='witness,groups') | list }}
  run_once: true

- name: Announce the restarts
  ansible.builtin.debug:
    msg: "{{ tasuki_turns | map(attribute='name') | join(', ') }}"
  run_once: true
  when: tasuki_turns | length > 0
  changed_when: ansible_check_mode

- name: Restart one member at a time
  ansible.builtin.include_tasks: restart.yml
  loop: "{{ tasuki_turns }}"
  loop_control:
    loop_var: tasuki_next
    label: "{{ tasuki_next.name }}"
  when: not ansible_check_mode
