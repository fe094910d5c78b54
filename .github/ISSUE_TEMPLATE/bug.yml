name: Bug report
description: ouzel behaves wrongly. For a vulnerability, follow SECURITY.md instead.
body:
  - type: textarea
    attributes:
      label: Steps and result
      description: The commands or requests, the result that you expected, and the result that you got.
    validations:
      required: true
  - type: input
    attributes:
      label: Versions
      description: The output of `ouzel --version`, and the name and version of the client.
    validations:
      required: true
  - type: textarea
    attributes:
      label: Debug bundle
      description: Run `ouzel debug bundle`, and attach its file. This report is public, so read the file first.
