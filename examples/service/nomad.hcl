# Five replicas of the service on five Nomad clients, which find each other by Consul's DNS. Change the image and the volumes.
# The containers must be able to resolve *.service.consul: if they cannot, add a dns block to the network. Set the secrets first:
#
#   nomad var put nomad/jobs/app ledger=postgres://... secret="$(openssl rand -base64 32)" operator_token=...
#
# Replicas keep their secrets, even after `nomad alloc restart`. To change one, put all three again and run a new revision:
#
#   nomad var put -force nomad/jobs/app ledger=postgres://... secret=... operator_token=...
#   nomad job run -var secrets_revision=2 nomad.hcl
#
# To turn on or change "secret" in a running cluster, follow "Change it without an outage" in docs/SECURITY.md.
variable "secrets_revision" {
  default = "1"
}

job "app" {
  update {
    max_parallel = 1 # the next replica is replaced when this one passes all checks
    health_check = "checks"
  }

  group "replica" {
    count = 5

    constraint {
      distinct_hosts = true
    }

    network {
      port "raft" {
        static = 7000 # DNS says where a replica is, and not on which port
      }
      port "http" {
        to = 8080
      }
      port "clients" {
        static = 7100 # the lock service, whose clients need the token
      }
    }

    # Create the volumes quorumlock[0] to quorumlock[4].
    volume "data" {
      type      = "host"
      source    = "quorumlock"
      per_alloc = true
    }

    # It has no check: the replicas need each other to become ready, and Consul's DNS omits an instance that fails a check.
    service {
      name = "app-${NOMAD_ALLOC_INDEX}"
      port = "raft"
    }

    # Route requests to this one. It stays up during an outage of locks.
    service {
      name = "app"
      port = "http"
      check {
        type     = "http"
        path     = "/live"
        interval = "5s"
        timeout  = "2s"
      }
    }

    # Its check makes an update wait until the new replica votes.
    service {
      name = "app-voter"
      port = "http"
      check {
        type     = "http"
        path     = "/ready"
        interval = "5s"
        timeout  = "2s"
      }
    }

    task "service" {
      driver         = "docker"
      shutdown_delay = "5s"  # requests still arrive until every caller has seen that the task is stopping
      kill_timeout   = "30s" # app.Serve may take about 25; the client's max_kill_timeout must allow it

      config {
        image = "registry.example/app:1"
        ports = ["raft", "http", "clients"]
      }

      volume_mount {
        volume      = "data"
        destination = "/data"
      }

      env {
        QUORUMLOCK_PEERS   = "app-0.service.consul:7000,app-1.service.consul:7000,app-2.service.consul:7000,app-3.service.consul:7000,app-4.service.consul:7000"
        QUORUMLOCK_ADDRESS = "app-${NOMAD_ALLOC_INDEX}.service.consul:7000"
        QUORUMLOCK_LISTEN  = ":7000"
        QUORUMLOCK_DIR     = "/data/quorumlock"
        QUORUMLOCK_HOST    = "app-${NOMAD_ALLOC_INDEX}" # the directory is bound to it, and each container has another hostname
        HTTP               = ":8080"
        CLIENTS            = ":7100"
        DASHBOARD_HOSTS    = "app.service.consul"
        SECRETS_REVISION   = var.secrets_revision
      }

      # Without a PostgreSQL URL, each replica would open a SQLite file of its own and pay every invoice again.
      template {
        destination = "secrets/app.env"
        env         = true
        change_mode = "noop" # by default, a change of the variable would restart all five at once
        data        = <<-END
          {{ with nomadVar "nomad/jobs/app" }}
          {{ if not (.ledger.Value | regexMatch "^postgres(ql)?://") }}{{ sprig_fail "nomad/jobs/app needs ledger=postgres://..." }}{{ end }}
          LEDGER={{ .ledger.Value | toJSON }}
          QUORUMLOCK_SECRET={{ .secret.Value | toJSON }}
          OPERATOR_TOKEN={{ .operator_token.Value | toJSON }}
          {{ end }}
        END
      }

      resources {
        cpu    = 500
        memory = 256
      }
    }
  }
}
