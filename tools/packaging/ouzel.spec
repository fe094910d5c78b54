# The RPM, from the files that tools/release has staged. It uses no macros of a distribution, so it builds on any.
%global debug_package %{nil}
%global __os_install_post %{nil}
%global _build_id_links none
%global _binary_payload w6.gzdio

Name: ouzel
Version: %{ouzel_version}
Release: %{ouzel_revision}
Summary: Kafka-compatible event-streaming broker
License: Apache-2.0
Requires(post): systemd

%description
ouzel is an event-streaming broker with Kafka's model and Kafka's wire protocol:
one native binary, one thread for each core, and every acknowledgement on disk.
Start it with `systemctl enable --now ouzel`.

%install
cp -a "%{staged}/." "%{buildroot}"

%post
systemd-sysusers ouzel.conf
if [ -d /run/systemd/system ]; then
  systemctl daemon-reload || :
  systemctl try-restart ouzel.service || :
  systemctl try-restart 'ouzel-mirror@*.service' || :
fi

%preun
if [ "$1" = 0 ]; then
  systemctl --no-reload disable ouzel.service || :
  [ ! -d /run/systemd/system ] || systemctl stop 'ouzel-mirror@*.service' ouzel.service || :
  rm -rf /var/lib/ouzel-marker
fi

%postun
[ ! -d /run/systemd/system ] || systemctl daemon-reload || :

%files
%dir /etc/ouzel
%config(noreplace) /etc/ouzel/ouzel.toml
/usr/bin/ouzel
/usr/lib/systemd/system/ouzel.service
/usr/lib/systemd/system/ouzel-mirror@.service
/usr/lib/sysusers.d/ouzel.conf
/usr/lib/tmpfiles.d/ouzel.conf
/usr/share/bash-completion/completions/ouzel
/usr/share/fish/vendor_completions.d/ouzel.fish
/usr/share/zsh/site-functions/_ouzel
%doc /usr/share/doc/ouzel
%doc /usr/share/man/man1/*
