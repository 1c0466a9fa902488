backup:
  to: s3://b/prod
  keep: {daily: 1000000}
