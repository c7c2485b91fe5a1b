# Configuration of tailwater.service. Changes apply after `systemctl restart tailwater`.
# The service has a dynamic user, so this file must be readable by all. Secrets belong in
# /etc/tailwater/tailwater.env. /usr/share/doc/tailwater/docs describes all settings.
data_dir: /var/lib/tailwater

server:
  # With 0.0.0.0, other machines reach the server. They need no token without auth.tokens_file.
  http_listen_address: 127.0.0.1
  http_listen_port: 3100

# Lines are kept forever unless these settings limit their age or their size.
#
# compactor:
#   retention_enabled: true
# limits_config:
#   retention_period: 30d
# storage:
#   max_bytes: 50GB
