# Lints our YAML.
extends: default
ignore: [target/, .git/]
rules:
  braces: { min-spaces-inside: 0, max-spaces-inside: 1 }
  comments: { min-spaces-from-content: 1 }
  document-start: disable
  indentation: { spaces: 2, indent-sequences: true }
  line-length: { max: 100 }
  truthy: { check-keys: false }
