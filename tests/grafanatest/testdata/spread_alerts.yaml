# Cases for the alerts of a spread. TestPromtoolCases runs them, and so does `promtool test rules` with this file.
# With the interval of a minute, the nth value of a series is the scrape at minute n, counting from 0.
rule_files: [../../../metrics/alerts.yaml]
evaluation_interval: 15s
tests:
  - name: a deadly key is named although each pod that reports it dies
    interval: 1m
    input_series:
      - {series: 'quorumlock_spread_deadly_key{job="app",instance="a",name="tenant/",key="acme"}', values: '1 1 stale'}
      - {series: 'quorumlock_spread_deadly_key{job="app",instance="b",name="tenant/",key="acme"}', values: '_x3 1x4 stale'}
      # No pod reports it while a lost quorum comes back. At minute 30 the key is taken off the list.
      - {series: 'quorumlock_spread_deadly_key{job="app",instance="c",name="tenant/",key="acme"}', values: '_x18 1x11 stale'}
    promql_expr_test:
      - expr: &spreadAlerts group without (alertstate, severity, job) (ALERTS{alertname=~"QuorumlockSpread.*",alertstate="firing"})
        eval_time: 8m
        exp_samples: &acme [{labels: '{alertname="QuorumlockSpreadDeadlyKey",name="tenant/",key="acme"}', value: 1}]
      - expr: min(count_over_time(ALERTS{key="acme",alertstate="firing"}[30m])) >= bool 120 # at every evaluation
        eval_time: 38m
        exp_samples: [{labels: '{}', value: 1}]
      - {expr: *spreadAlerts, eval_time: 40m, exp_samples: *acme}
      - {expr: *spreadAlerts, eval_time: 46m, exp_samples: []}

  - name: a harmless key that has died three times beside the deadly key is not named
    interval: 1m
    input_series:
      - {series: 'quorumlock_spread_deadly_key{job="app",instance="a",name="tenant/",key="zeta"}', values: '1x4 stale'}
      - {series: 'quorumlock_spread_deadly_key{job="app",instance="b",name="tenant/",key="acme"}', values: '1x30'}
    promql_expr_test:
      - expr: group by (key) (count_over_time(ALERTS{alertname="QuorumlockSpreadDeadlyKey"}[1h]))
        eval_time: 30m
        exp_samples: [{labels: '{key="acme"}', value: 1}]

  - name: the program has constant labels of the same names
    interval: 1m
    input_series:
      - {series: 'quorumlock_spread_deadly_key{job="app",instance="a",name="n",key="k",exported_name="tenant/",exported_key="acme"}', values: '1x10'}
    promql_expr_test:
      - expr: *spreadAlerts
        eval_time: 10m
        exp_samples: [{labels: '{alertname="QuorumlockSpreadDeadlyKey",name="n",key="k",exported_name="tenant/",exported_key="acme"}', value: 1}]

  - name: a pod on which no key works tries one every five minutes, and is repaired at minute 32
    interval: 1m
    input_series:
      # The scrape at minute 12 meets the pod while it holds the key that it tries.
      - {series: 'quorumlock_spread_keys_held{job="app",instance="a",name="tenant/"}', values: '20 0x10 1 0x18 20x10'}
      - {series: 'quorumlock_spread_failures_total{job="app",instance="a",name="tenant/"}', values: '0 90 91 91 92x3 93x4 94x4 95x4 96x4 97x14'}
      - {series: 'quorumlock_spread_keys_held{job="app",instance="b",name="tenant/"}', values: '20 40x30 20x10'}
      - {series: 'quorumlock_spread_failures_total{job="app",instance="b",name="tenant/"}', values: '0x42'}
    promql_expr_test:
      - {expr: *spreadAlerts, eval_time: 20m, exp_samples: []}
      - expr: *spreadAlerts
        eval_time: 22m
        exp_samples: &podA [{labels: '{alertname="QuorumlockSpreadProcessFailing",instance="a",name="tenant/"}', value: 1}]
      - {expr: *spreadAlerts, eval_time: 31m, exp_samples: *podA}
      - {expr: *spreadAlerts, eval_time: 39m, exp_samples: []}

  - name: pods that are idle, that have lost their keys once, or on which a key fails now and then, are not failing
    interval: 1m
    input_series:
      - {series: 'quorumlock_spread_keys_held{job="app",instance="idle",name="tenant/"}', values: '0x60'}
      - {series: 'quorumlock_spread_failures_total{job="app",instance="idle",name="tenant/"}', values: '7x60'}
      - {series: 'quorumlock_spread_keys_held{job="app",instance="lost",name="tenant/"}', values: '1x4 0x55'}
      - {series: 'quorumlock_spread_failures_total{job="app",instance="lost",name="tenant/"}', values: '0x4 1x55'}
      - {series: 'quorumlock_spread_keys_held{job="app",instance="busy",name="tenant/"}', values: '20x60'}
      - {series: 'quorumlock_spread_failures_total{job="app",instance="busy",name="tenant/"}', values: '0+1x60'}
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname=~"QuorumlockSpread.*",alertstate="firing"}[1h])
        eval_time: 1h
        exp_samples: []

  - name: a fifth of the keys fail in all pods together, until minute 10
    interval: 1m
    input_series:
      - {series: 'quorumlock_spread_keys{job="app",instance="a",name="tenant/"}', values: '300x15'}
      - {series: 'quorumlock_spread_keys_failing{job="app",instance="a",name="tenant/"}', values: '20x9 0x5'}
      - {series: 'quorumlock_spread_keys{job="app",instance="b",name="tenant/"}', values: '300x15'}
      - {series: 'quorumlock_spread_keys_failing{job="app",instance="b",name="tenant/"}', values: '20x9 0x5'}
      - {series: 'quorumlock_spread_keys{job="app",instance="c",name="tenant/"}', values: '300x15'}
      - {series: 'quorumlock_spread_keys_failing{job="app",instance="c",name="tenant/"}', values: '20x9 0x5'}
    promql_expr_test:
      - {expr: *spreadAlerts, eval_time: 4m, exp_samples: []}
      - expr: *spreadAlerts
        eval_time: 6m
        exp_samples: [{labels: '{alertname="QuorumlockSpreadManyFailing",name="tenant/"}', value: 1}]
      - {expr: *spreadAlerts, eval_time: 12m, exp_samples: []}

  - name: all keys of a small spread fail, and the program has a constant label of the same name
    interval: 1m
    input_series:
      - {series: 'quorumlock_spread_keys{job="app",instance="a",name="n",exported_name="tenant/"}', values: '3x10'}
      - {series: 'quorumlock_spread_keys_failing{job="app",instance="a",name="n",exported_name="tenant/"}', values: '2x10'}
      - {series: 'quorumlock_spread_keys{job="app",instance="b",name="n",exported_name="tenant/"}', values: '3x10'}
      - {series: 'quorumlock_spread_keys_failing{job="app",instance="b",name="n",exported_name="tenant/"}', values: '1x10'}
      - {series: 'quorumlock_spread_keys{job="app",instance="a",name="n",exported_name="other/"}', values: '300x10'}
      - {series: 'quorumlock_spread_keys_failing{job="app",instance="a",name="n",exported_name="other/"}', values: '0x10'}
    promql_expr_test:
      - expr: *spreadAlerts
        eval_time: 6m
        exp_samples: [{labels: '{alertname="QuorumlockSpreadManyFailing",name="n",exported_name="tenant/"}', value: 1}]

  - name: a few failing keys, an empty list and a pod that gives its keys away page nobody
    interval: 1m
    input_series:
      - {series: 'quorumlock_spread_keys{job="app",instance="a",name="one of three/"}', values: '3x20'}
      - {series: 'quorumlock_spread_keys_failing{job="app",instance="a",name="one of three/"}', values: '1x20'}
      - {series: 'quorumlock_spread_keys{job="app",instance="a",name="few of many/"}', values: '100000x20'}
      - {series: 'quorumlock_spread_keys_failing{job="app",instance="a",name="few of many/"}', values: '3000x20'}
      - {series: 'quorumlock_spread_keys{job="app",instance="a",name="empty/"}', values: '0x20'}
      - {series: 'quorumlock_spread_keys_failing{job="app",instance="a",name="empty/"}', values: '0x20'}
      - {series: 'quorumlock_spread_keys{job="app",instance="a",name="broken pod/"}', values: '300x20'}
      - {series: 'quorumlock_spread_keys_failing{job="app",instance="a",name="broken pod/"}', values: '100x2 0x17'}
      # These keys move every minute, so each is reported by both pods within the alert's range.
      - {series: 'quorumlock_spread_keys{job="app",instance="a",name="moving/"}', values: '100x20'}
      - {series: 'quorumlock_spread_keys_failing{job="app",instance="a",name="moving/"}', values: '15 0 15 0 15 0 15 0 15 0 15 0 15 0 15 0 15 0 15 0'}
      - {series: 'quorumlock_spread_keys{job="app",instance="b",name="moving/"}', values: '100x20'}
      - {series: 'quorumlock_spread_keys_failing{job="app",instance="b",name="moving/"}', values: '0 15 0 15 0 15 0 15 0 15 0 15 0 15 0 15 0 15 0 15'}
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="QuorumlockSpreadManyFailing",alertstate="firing"}[20m])
        eval_time: 19m
        exp_samples: []
      - expr: count(ALERTS{alertname="QuorumlockSpreadFailing",alertstate="firing"})
        eval_time: 19m
        exp_samples: [{labels: '{}', value: 3}]
