---
# More keys of [gateway], for example {domains: [gw.example.com]}. A gateway has TLS with a certificate
# of the cluster, unless these have tls_certificate and tls_key, or {tls: false}.
muster_gateway_options: {}
