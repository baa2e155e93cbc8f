# The packages for the RHEL family. packaging/build.sh defines the version, the architecture, and the
# directories `tree`, `symbols` and `scripts`, and calls rpmbuild.
%global debug_package %{nil}
%global __os_install_post %{nil}
%global _build_id_links none
%global _buildhost localhost
%global use_source_date_epoch_as_buildtime 1
%global clamp_mtime_to_source_date_epoch 1

Name: muster
Version: %{muster_version}
Release: 1
Summary: Distributed worker cluster with GPU-aware scheduling
License: Apache-2.0
Group: System Environment/Daemons
Recommends: ca-certificates
Recommends: nss_wrapper
Suggests: openssh-server

%description
Muster runs jobs, arrays and DAGs on a cluster of machines, with GPUs, retries, leases and stored
results. This package contains the command for users, the members of the cluster, the workers and
the gateway.

%package debuginfo
Summary: Debug symbols of muster
Group: Development/Debug
Requires: muster = %{version}-%{release}
AutoReqProv: no

%description debuginfo
Symbols and line numbers for backtraces and profilers.

%install
cp -a %{tree}/. %{buildroot}/
cp -a %{symbols}/. %{buildroot}/

# rpm expands macros in these scripts, so they contain no percent sign.
%pre -f %{scripts}/before-install.sh
%post -f %{scripts}/after-install.sh
%preun -f %{scripts}/before-remove.sh
%postun -f %{scripts}/after-remove.sh

%files
%defattr(-,root,root)
/usr/bin/muster*
/usr/lib/systemd/system/*
/usr/lib/systemd/logind.conf.d/muster.conf
/usr/lib/sysusers.d/muster.conf
/usr/lib/tmpfiles.d/muster.conf
/usr/lib/sysctl.d/50-muster.conf
/usr/share/muster
/usr/share/man/man1/*
/usr/share/bash-completion/completions/muster
/usr/share/fish/vendor_completions.d/muster.fish
/usr/share/zsh/site-functions/_muster
/usr/share/doc/muster

%files debuginfo
%defattr(-,root,root)
/usr/lib/debug/usr/bin/muster.debug
