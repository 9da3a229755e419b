# Five replicas of the service on five clients of Nomad, which find each other by Consul's DNS. Change: the image, the
# volumes and LEDGER. The containers must be able to resolve *.service.consul: if they cannot, add a dns block to
# the network.
job "app" {
  update {
    max_parallel = 1 # the next replica is replaced when this one is ready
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
    }

    # The log is the replica. Create the volumes quorumlock[0] to quorumlock[4].
    volume "data" {
      type      = "host"
      source    = "quorumlock"
      per_alloc = true
    }

    # It has no check: the replicas need each other to become ready, and Consul's DNS leaves out who fails one.
    service {
      name = "app-${NOMAD_ALLOC_INDEX}"
      port = "raft"
    }

    service {
      name = "app"
      port = "http"
      check {
        type     = "http"
        path     = "/ready"
        interval = "5s"
        timeout  = "2s"
      }
    }

    task "service" {
      driver       = "docker"
      kill_timeout = "30s" # app.Serve takes up to 25; the client's max_kill_timeout must allow it

      config {
        image = "registry.example/app:1"
        ports = ["raft", "http"]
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
        LEDGER             = "/data/ledger.db" # on several machines: a database that all share
      }

      # The token allows backups and membership changes: nomad var put nomad/jobs/app operator_token=...
      template {
        destination = "secrets/operator.env"
        env         = true
        data        = <<-END
          {{ if nomadVarExists "nomad/jobs/app" }}{{ with nomadVar "nomad/jobs/app" }}
          OPERATOR_TOKEN={{ .operator_token }}
          {{ end }}{{ end }}
        END
      }

      resources {
        cpu    = 500
        memory = 256
      }
    }
  }
}
