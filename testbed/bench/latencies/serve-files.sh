#!/bin/sh
# Runs nginx as one process at $PORT. It serves the files of the folder $1, and answers `/` with an empty JSON object.
set -eu
cd "$1"

cat >"nginx-$$.conf" <<END
daemon off;
master_process off;
pid nginx-$$.pid;
events {}
http {
    access_log off;
    client_body_temp_path temp;
    proxy_temp_path temp;
    fastcgi_temp_path temp;
    uwsgi_temp_path temp;
    scgi_temp_path temp;
    keepalive_requests 1000000;
    sendfile on;
    server {
        listen $PORT;
        root .;
        location = / { default_type application/json; return 200 '{}'; }
    }
}
END
exec /usr/sbin/nginx -e stderr -p "$PWD" -c "nginx-$$.conf"
