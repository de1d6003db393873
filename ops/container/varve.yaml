# The configuration in the image. Mount another file in its place, or set keys with variables.
data: /var/lib/varve/data
admin:
  listen: 0.0.0.0:7070
