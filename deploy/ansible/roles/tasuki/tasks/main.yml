---
- name: Deploy Tasuki, and end the play on all hosts at the first failure
  any_errors_fatal: true
  block:
    - name: Check the variables
      ansible.builtin.assert:
        quiet: true
        that:
          - tasuki_config is defined and tasuki_config is string
          - tasuki_package == '' or tasuki_package.endswith(('.deb', '.rpm'))
          - tasuki_restart in ['outdated', 'always', 'never']
          - tasuki_restart_may_stop is not string
          - tasuki_firewalld_zones is not string

    - name: Install
      ansible.builtin.import_tasks: install.yml

    # A check cannot ask a program that it has not installed.
    - name: Bring the cluster to the wanted state
      ansible.builtin.include_tasks: cluster.yml
      when: >-
        not ansible_check_mode
        or ansible_play_batch | map('extract', hostvars, ['tasuki_program', 'stat', 'exists']) is all
