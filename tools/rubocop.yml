# tools/lint checks the recipes in Ruby with these settings.
AllCops:
  NewCops: disable
  SuggestExtensions: false
  TargetRubyVersion: 3.1
Style/StringLiterals:
  EnforcedStyle: double_quotes
Style/StringLiteralsInInterpolation:
  EnforcedStyle: double_quotes
