<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>Tasuki</short>
  <description>A server of a Tasuki cluster: gRPC, heartbeats and the replication of a mirrored disk.</description>
  <port protocol="tcp" port="29001"/>
  <port protocol="udp" port="29002"/>
  <port protocol="tcp" port="29051"/>
</service>
