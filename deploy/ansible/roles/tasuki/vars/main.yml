---
tasuki_unit: "{{ 'tasuki-witness' if tasuki_witness | bool else 'tasuki' }}"
tasuki_package_copy: "/var/cache/tasuki/tasuki{{ tasuki_package | splitext | last }}"
# A dry run needs the file too, and in the same directory, because paths in it are relative.
tasuki_file: "/etc/tasuki/{{ '.check' if ansible_check_mode else 'cluster' }}.toml"

# What survey.yml has found on the play's hosts.
tasuki_hosts: "{{ ansible_play_batch | map('extract', hostvars, 'tasuki_host') | list }}"
tasuki_servers: "{{ tasuki_hosts | rejectattr('witness') | list }}"
# The servers that belonged to a cluster before this run.
tasuki_members: "{{ tasuki_servers | selectattr('member') | list }}"
# The server that takes the cluster's commands, and founds it if there is none.
tasuki_contact: "{{ (tasuki_members + tasuki_servers) | first }}"
tasuki_configured: "{{ hostvars[tasuki_contact.host].tasuki_check.stdout | from_json }}"
