# packages.py fills in the names after an at sign, and gives rpmbuild the same files as the Debian package has.
%define _rpmfilename %%{NAME}-%%{VERSION}-%%{RELEASE}.%%{ARCH}.rpm
%define _binary_payload w6.xzdio
%define _buildhost localhost
%define _build_id_links none
%define use_source_date_epoch_as_buildtime 1
%define clamp_mtime_to_source_date_epoch 1

Name: tarrymq
Version: @version
Release: @stamp
Summary: Message broker for AMQP 0-9-1 with delayed retries
License: @licence
AutoReqProv: no
Requires: tzdata
Requires(post): coreutils /usr/sbin/useradd

%description
A message that a consumer rejects comes back later, each time after a longer
delay, and after a set number of deliveries it goes to a dead-letter queue.

%files
%defattr(-, root, root)
%dir /etc/tarrymq
%config(noreplace) /etc/logrotate.d/tarrymq
/usr/bin/*
/usr/lib/systemd/system/*
/usr/lib/sysusers.d/*
/usr/share/bash-completion/completions/*
/usr/share/fish/vendor_completions.d/*
/usr/share/zsh/vendor-completions/*
/usr/share/tarrymq
/usr/share/doc/tarrymq
/usr/share/man/man1/*

# As is usual with RPMs, the administrator enables and starts the service.
%post
set -e
@prepare

%preun
if [ "$1" = 0 ] && command -v systemctl >/dev/null; then
  systemctl disable tarrymq.service || true
  [ ! -d /run/systemd/system ] || systemctl stop tarrymq.service || true
fi

%postun
if [ -d /run/systemd/system ]; then
  systemctl daemon-reload || true
  [ "$1" = 0 ] || systemctl try-restart tarrymq.service || true
fi
