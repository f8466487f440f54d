---
galaxy_info:
  role_name: tasuki
  namespace: tasuki
  author: The Tasuki developers
  description: Forms a Tasuki cluster, pushes its configuration and upgrades it one server at a time.
  license: Apache-2.0
  min_ansible_version: "2.14"
  platforms:
    - name: Debian
      versions: [bookworm]
dependencies: []
