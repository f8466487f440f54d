---
# Expects the cluster's machines in the group `tasuki`; see docs/install/ansible.md.
- name: Deploy a Tasuki cluster
  hosts: tasuki
  become: true
  gather_facts: false
  # Other strategies ignore run_once, and would restart several servers at a time.
  strategy: linear
  roles:
    - tasuki
