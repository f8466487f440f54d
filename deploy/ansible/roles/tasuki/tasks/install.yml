---
- name: Install the package, which restarts nothing
  when: tasuki_package != ''
  block:
    - name: Create a directory for the package
      ansible.builtin.file:
        path: "{{ tasuki_package_copy | dirname }}"
        state: directory
        mode: "0755"

    - name: Copy the package
      ansible.builtin.copy:
        src: "{{ tasuki_package }}"
        dest: "{{ tasuki_package_copy }}"
        mode: "0644"
      register: tasuki_copied
      diff: false

    - name: Install the Debian package
      ansible.builtin.apt:
        deb: "{{ tasuki_package_copy }}"
        allow_downgrade: true
      when: tasuki_package.endswith('.deb') and not (ansible_check_mode and tasuki_copied is changed)

    - name: Install the RPM
      ansible.builtin.dnf:
        name: "{{ tasuki_package_copy }}"
        state: present
        allow_downgrade: true
        # The file is the operator's own, and build.sh does not sign it.
        disable_gpg_check: true
      when: tasuki_package.endswith('.rpm') and not (ansible_check_mode and tasuki_copied is changed)

- name: Copy the scripts
  ansible.builtin.copy:
    src: "{{ tasuki_scripts }}/"
    dest: /etc/tasuki/scripts/
    mode: "0755"
    directory_mode: "0755"
  when: tasuki_scripts != '' and not tasuki_witness | bool

- name: Look for the program
  ansible.builtin.stat:
    path: /usr/bin/tasuki
    get_checksum: false
    get_mime: false
  register: tasuki_program
  when: ansible_check_mode
