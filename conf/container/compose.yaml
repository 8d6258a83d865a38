# pgbalancer before two PostgreSQL servers: docker load -i pgbalancer-image.tar, then docker compose up.
#
# The file db_password holds the password of the role postgres. Clients connect to port 5432 of this machine.
services:
  pgbalancer:
    image: pgbalancer:5.1.0
    read_only: true
    user: "10001"
    cap_drop: [ALL]
    stop_grace_period: 60s # transactions end first
    ports: ["5432:9999"]
    volumes: [state:/var/lib/pgbalancer]
    secrets: [db_password]
    environment:
      PGBALANCER_CONF_BACKEND_HOSTNAME0: db1.example.com
      PGBALANCER_CONF_BACKEND_HOSTNAME1: db2.example.com
      PGBALANCER_CONF_HEALTH_CHECK_USER: postgres
      PGBALANCER_CONF_HEALTH_CHECK_PASSWORD_FILE: /run/secrets/db_password
      # Asked for the passwords of all who log in
      PGBALANCER_CONF_AUTH_USER: postgres
      PGBALANCER_CONF_AUTH_PASSWORD_FILE: /run/secrets/db_password
    healthcheck:
      test: [CMD, bctl, health]
volumes:
  state:
secrets:
  db_password:
    file: ./db_password
