# The configuration of varve.service. `varve config schema` lists all keys, and /usr/share/doc/varve has the guides.
# The service can write only to /var/lib/varve, /var/log/varve, /var/backups/varve and /srv/varve.

data: /var/lib/varve
admin:
  listen: 127.0.0.1:7070
