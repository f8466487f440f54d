---
# docs/install/ansible.md describes these variables, and tasuki_config, which has no default.
tasuki_package: ""
tasuki_scripts: ""
tasuki_name: "{{ inventory_hostname_short }}"
tasuki_witness: false
tasuki_firewalld_zones: []
tasuki_push_may_stop: false
tasuki_restart: outdated
tasuki_restart_may_stop: []
tasuki_replace: ""
tasuki_timeout: 600
