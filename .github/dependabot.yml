version: 2
updates:
  # The build bundles its libraries, so users get a library's fix only with a release of this project.
  - package-ecosystem: npm
    directory: /
    schedule:
      interval: weekly
    commit-message:
      prefix: deps
    groups:
      compatible:
        update-types: [minor, patch]
  # The Go modules in testbed/ are left out, because they pin the last open-source Consul and Nomad.
  - package-ecosystem: github-actions
    directories: [/, /.github/actions/lab]
    schedule:
      interval: weekly
    commit-message:
      prefix: ci
