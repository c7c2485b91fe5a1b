# The package around a finished tree. packaging/build defines `tree` and `tailwater_version`.
%global debug_package %{nil}
%global __os_install_post %{nil}
%global _build_id_links none
%global _binary_payload w6.gzdio

Name: tailwater
Version: %{tailwater_version}
Release: 1
Summary: Log server with live tail and Loki's API
License: Apache-2.0
Recommends: ca-certificates

%description
One program with the server, an agent that sends logs, and command-line
clients. The services tailwater and tailwater-agent are not enabled by the
installation.

%install
cp -a "%{tree}/." "%{buildroot}"

%post
if [ -d /run/systemd/system ]; then systemctl daemon-reload || true; fi

%preun
# The argument is the number of versions that remain: 0 for a removal, 1 for an upgrade.
if [ "$1" = 0 ] && command -v systemctl >/dev/null; then
    if [ -d /run/systemd/system ]; then
        systemctl stop tailwater-agent.service || true
        systemctl stop tailwater.service || true
    fi
    systemctl --no-reload disable tailwater.service tailwater-agent.service || true
fi

%postun
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload || true
    [ "$1" = 0 ] || systemctl try-restart tailwater.service tailwater-agent.service || true
fi

# The data in /var/lib belongs to no package, so a removal keeps it.
%files
%dir /etc/tailwater
%config(noreplace) /etc/tailwater/*.yaml
/usr/bin/tailwater
/usr/lib/systemd/system/*.service
/usr/libexec/tailwater
/usr/share/bash-completion/completions/tailwater
/usr/share/fish/vendor_completions.d/tailwater.fish
/usr/share/zsh/site-functions/_tailwater
/usr/share/tailwater
%license /usr/share/licenses/tailwater
%doc /usr/share/doc/tailwater
%doc /usr/share/man/man1/*
