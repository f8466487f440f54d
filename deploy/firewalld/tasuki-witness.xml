<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>Tasuki witness</short>
  <description>The witness of a Tasuki cluster.</description>
  <port protocol="tcp" port="29004"/>
  <port protocol="udp" port="29004"/>
</service>
