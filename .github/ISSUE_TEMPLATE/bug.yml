name: Bug
description: Conclave does not do what its guides say.
labels: [bug]
body:
  - type: markdown
    attributes:
      value: Report a vulnerability in private, on the Security tab. Remove keys and tokens from all that you paste.
  - type: textarea
    id: problem
    attributes:
      label: What happened, and what did you expect?
      description: Include the whole error, with its code.
    validations:
      required: true
  - type: textarea
    id: steps
    attributes:
      label: How can it be repeated?
      description: A small program, the commands that you ran, or the command that the simulator has printed.
    validations:
      required: true
  - type: input
    id: versions
    attributes:
      label: Versions of Conclave, the runtime and the system
      placeholder: Conclave 0.1.0, Node 26.15, Debian 12
    validations:
      required: true
  - type: dropdown
    id: setup
    attributes:
      label: How do the nodes run?
      options:
        - join() on one host
        - join() with replicas or peers
        - join() with PostgreSQL
        - as processes of their own
        - etcd instead of nodes
        - in a test or the simulator
  - type: textarea
    id: logs
    attributes:
      label: Logs of the nodes, and the output of `conclave client status`
      render: text
