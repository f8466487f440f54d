---
- name: Ask firewalld about the zone {{ tasuki_zone }}
  ansible.builtin.command:
    argv: "{{ ['firewall-cmd', '--zone', tasuki_zone, '--list-services'] + item }}"
  loop: [[], [--permanent]]
  register: tasuki_services
  check_mode: false
  changed_when: false

# firewalld reads the package's service files only when it reloads.
- name: Allow the service in the zone {{ tasuki_zone }}
  ansible.builtin.command:
    argv: "{{ ['firewall-cmd'] + item }}"
  loop:
    - [--reload]
    - [--zone, "{{ tasuki_zone }}", --add-service, "{{ tasuki_unit }}"]
    - [--zone, "{{ tasuki_zone }}", --add-service, "{{ tasuki_unit }}", --permanent]
  when: tasuki_services.results | map(attribute='stdout') | map('split') | reject('contains', tasuki_unit) | list != []
  changed_when: true
